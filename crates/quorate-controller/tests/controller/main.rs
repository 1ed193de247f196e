//! The controller in a service host, driven by encoded requests.

mod harness;
