//! Fault injection for networks, disks, clocks and processes.
//!
//! INVARIANT: each function measures its fault and returns `Ok` only if the fault took effect.
//! Tests count only those faults.

pub mod clock;
pub mod cpu;
pub mod disk;
pub mod flood;
pub mod net;
pub mod process;
pub mod socket_balancer;
pub mod wan;

/// The result of verifying a fault: `Ok` if the fault took effect, and `Err` otherwise. Both
/// variants hold a description of the measurement for the log.
pub type Proof = Result<String, String>;

fn proof(happened: bool, measured: String) -> Proof {
    if happened { Ok(measured) } else { Err(measured) }
}
