//! The controller in a service host, driven by encoded requests.

mod activation;
mod admin;
mod bad_input;
mod brokers;
mod configs;
mod controllers;
mod create_partitions;
mod describe_brokers;
mod features;
mod fixtures;
mod forwarding;
mod harness;
mod kafka3;
mod layers;
mod logs;
mod placement;
mod reference;
mod topics;
