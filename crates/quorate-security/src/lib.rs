//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! TLS and SASL, configured with Kafka's settings.
//!
//! [`Settings`] holds the keys of a `server.properties` or client properties file. [`tls`] turns
//! them into rustls configurations. This crate has no runtime and accepts no connections.

mod error;
mod finding;
#[cfg(feature = "http")]
pub mod http;
mod jvm;
pub mod pattern;
pub mod sasl;
mod secret;
mod settings;
pub mod tls;

pub use error::SecurityError;
pub use finding::{Finding, Impact};
pub use jvm::JvmOptions;
pub use rustls;
pub use secret::Secret;
pub use settings::Settings;
