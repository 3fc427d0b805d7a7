//! `lictor cluster create` and `join`: set up this machine as an agent, and start it.
//!
//! Both commands write an ordinary configuration directory, so the agent knows nothing about them.
//! Servers issue their own certificates with a shared CA, and clients use `auto_encrypt`.
//!
//! INVARIANT: `cluster.json` is written last, and a command that ends early can be repeated.

mod bootstrap;
mod config_file;
pub mod create;
pub mod join;
mod machine;
mod pending;
mod request;
mod start;
