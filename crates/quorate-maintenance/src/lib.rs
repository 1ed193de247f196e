//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! Decisions about brokers and partitions, as pure functions of the metadata and of evidence.
//!
//! The controller, the commands and the simulator call the same functions. The crate has no I/O and
//! no clock, and depends on neither the controller nor the client.
//!
//! | Question | Module |
//! |---|---|
//! | What may a broker in this state be used for? | [`condition`] |
//! | What is known about the brokers now? | [`outlook`], with [`links`] |
//! | Which replica leads? | [`leaders`] |
//! | Which minimum ISR applies? | [`min_isr`] |
//! | Can these brokers stop now? | [`stopping`] |
//! | Which copy of an offline partition should lead? | [`electing`] |
//! | Which partitions should move? | [`planning`] |
//! | How is a plan stored? | [`plans`] |

#![forbid(unsafe_code)]

pub mod condition;
pub mod electing;
pub mod flags;
pub mod leaders;
pub mod links;
pub mod min_isr;
pub mod outlook;
pub mod planning;
pub mod plans;
mod refusal;
pub mod replicas;
pub mod stopping;

pub use refusal::Refusal;
