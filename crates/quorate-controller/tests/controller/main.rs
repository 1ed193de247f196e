//! The controller in a service host, driven by encoded requests.

mod brokers;
mod harness;
