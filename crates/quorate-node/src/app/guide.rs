//! The pages of the guide. This module has no code.

#[allow(unused_imports, reason = "the pages link to these items")]
use super::*;

#[doc = page_links!()]
#[doc = include_str!("guide/clusters.md")]
pub mod clusters {}

#[doc = page_links!()]
#[doc = include_str!("guide/commands.md")]
pub mod commands {}

#[doc = page_links!()]
#[doc = include_str!("guide/coordination.md")]
pub mod coordination {}

#[doc = page_links!()]
#[doc = include_str!("guide/databases.md")]
pub mod databases {}

#[doc = page_links!()]
#[doc = include_str!("guide/upgrades.md")]
pub mod upgrades {}

#[doc = page_links!()]
#[doc = include_str!("guide/security.md")]
pub mod security {}

#[doc = page_links!()]
#[doc = include_str!("guide/testing.md")]
pub mod testing {}

#[doc = page_links!()]
#[doc = include_str!("guide/limits.md")]
pub mod limits {}
