//! Loads, merges and validates the agent's configuration.
//!
//! Files and flags are parsed into a [`Source`], in which every key is optional so that sources can
//! be merged. An unknown key is an error. The merged source is then validated and converted to a
//! [`RuntimeConfig`], which has all defaults applied and is read by the rest of the agent.
//!
//! [`keys`] holds the metadata of each key. [`reload`] decides which changes need a restart.

#[macro_use]
pub mod keys;

pub mod build;
pub mod files;
pub mod machine;
pub mod reload;
pub mod runtime;
pub mod source;

pub use build::{AddressRenderer, ConfigError, build, build_with_templates, validate};
pub use reload::{ReloadPlan, plan_reload};
pub use runtime::RuntimeConfig;
pub use source::Source;

#[cfg(test)]
mod tests;
