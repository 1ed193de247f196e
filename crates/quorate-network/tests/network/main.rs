//! Tests on real sockets. They share one binary, which is faster to build than several.

mod common;
mod listener;
mod peers;
mod probe;
mod reads;
