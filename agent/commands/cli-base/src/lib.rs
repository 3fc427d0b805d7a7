//! The helpers of the commands in `lictor_cli`, `lictor_template_runner` and `lictor`.
//!
//! Commands import these modules from `lictor_cli`, which re-exports them.

#![forbid(unsafe_code)]

pub mod child;
pub mod dns;
pub mod go_flags;
pub mod interfaces;
pub mod listeners;
pub mod log_level;
pub mod output;
