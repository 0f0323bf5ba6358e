//! Hands out ports to tests, which may run in one process or in many.

use parking_lot::Mutex;
use std::net::TcpListener;
use std::ops::Range;

/// The blocks lie below the kernel's range for outgoing connections, so a node that restarts finds
/// its ports free.
const FIRST_PORT: u16 = 12_000;
const BLOCKS: u16 = 160;
const BLOCK_PORTS: u16 = 100;

/// Ports without a listener, which no other test gets while this process runs.
pub fn free_ports<const N: usize>() -> [u16; N] {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock();
    std::array::from_fn(|_| {
        loop {
            match unused.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()) {
                Some(port) => return port,
                None => *unused = reserve_block(),
            }
        }
    })
}

/// A process owns a block by listening on its first port until it exits.
fn reserve_block() -> Range<u16> {
    let start = rand::random_range(0..BLOCKS);
    for block in start..start + BLOCKS {
        let first = FIRST_PORT + block % BLOCKS * BLOCK_PORTS;
        if let Ok(listener) = TcpListener::bind(("127.0.0.1", first)) {
            std::mem::forget(listener);
            return first + 1..first + BLOCK_PORTS;
        }
    }
    panic!("all blocks of ports are in use")
}
