//! Computes the desired catalog state of pods and Services, and the transactions that reach it.
//! Performs no I/O.

pub mod plan;
pub mod registration;
pub mod sync;
