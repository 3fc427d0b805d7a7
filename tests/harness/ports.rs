//! Allocates loopback ports below the kernel's ephemeral range.
//!
//! Each test process reserves a block of ports by listening on the block's first port.

use std::{
    net::{TcpListener, UdpSocket},
    sync::{
        OnceLock,
        atomic::{AtomicU16, Ordering},
    },
};

const FIRST_PORT: u16 = 22000;
const LAST_PORT: u16 = 32000;
const PORTS_PER_BLOCK: u16 = 1000;

/// Returns a free loopback port that no other test will get. Panics if none is left.
pub fn free() -> u16 {
    consecutive(1)
}

/// Like [`free`], but reserves `count` consecutive ports and returns the first.
pub fn consecutive(count: u16) -> u16 {
    static RESERVED_BLOCK: OnceLock<(TcpListener, u16)> = OnceLock::new();
    static NEXT_PORT_OFFSET: AtomicU16 = AtomicU16::new(1);
    let (_, base) = RESERVED_BLOCK.get_or_init(|| {
        (FIRST_PORT..LAST_PORT)
            .step_by(usize::from(PORTS_PER_BLOCK))
            .find_map(|base| Some((TcpListener::bind(("127.0.0.1", base)).ok()?, base)))
            .expect("no block of ports is free")
    });
    loop {
        let offset = NEXT_PORT_OFFSET.fetch_add(count, Ordering::Relaxed);
        assert!(
            offset + count <= PORTS_PER_BLOCK,
            "this test process has used up its {PORTS_PER_BLOCK} ports"
        );
        let first = base + offset;
        if (first..first + count).all(is_free) {
            return first;
        }
    }
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok() && UdpSocket::bind(("127.0.0.1", port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_avoids_bound_and_reserved_ports() {
        let bound = free() + 2;
        let _socket = UdpSocket::bind(("127.0.0.1", bound));
        let first = consecutive(3);
        assert!(first > bound, "{first} and the next two ports include {bound}");
        assert!(free() >= first + 3);
    }
}
