//! The buffer pool: reuse, growth, slicing, and returning memory to the operating system.

use super::pool::{SLAB_BYTES, SPARE_BYTES_MIN};
use super::*;
use bytes::Bytes;
use std::os::unix::fs::FileExt;

const MIB: usize = 1 << 20;

fn new_pool() -> &'static Pool {
    Box::leak(Box::new(Pool::new()))
}

fn filled(pool: &'static Pool, bytes: usize, fill_byte: u8) -> Buffer {
    let mut buffer = pool.take(bytes, 1);
    buffer.fill(fill_byte);
    buffer
}

fn is_filled(bytes: &[u8], fill_byte: u8) -> bool {
    *bytes == *vec![fill_byte; bytes.len()]
}

/// How much of the pool's slabs is in physical memory. Bit 63 of a `pagemap` entry means present.
fn resident_bytes(pool: &Pool) -> usize {
    let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
    let kib = maps.split_whitespace().skip_while(|word| *word != "KernelPageSize:").nth(1).unwrap();
    let page = kib.parse::<usize>().unwrap() << 10;
    let page_map = std::fs::File::open("/proc/self/pagemap").unwrap();
    let of_slab = |slab: Range<usize>| {
        let mut entries = vec![0; slab.len().div_ceil(page) * 8];
        page_map.read_exact_at(&mut entries, (slab.start / page * 8) as u64).unwrap();
        entries.as_chunks().0.iter().filter(|entry| u64::from_ne_bytes(**entry) >> 63 == 1).count() * page
    };
    pool.mapped().into_iter().map(of_slab).sum()
}

#[test]
fn memory_is_reused_only_after_its_last_slice_is_dropped() {
    let pool = new_pool();
    let slice = pool.take(MIB, 1).share().slice(..1);
    let address = slice.as_ptr();
    assert_ne!(pool.take(MIB, 1).as_ptr(), address);
    drop(slice);
    assert_eq!(pool.take(MIB, 1).as_ptr(), address);
}

#[test]
fn buffers_keep_their_content_whatever_happens_to_the_others() {
    let pool = new_pool();
    let mut seed = 1_u64;
    let mut random = |below: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % below
    };
    let mut held: Vec<(u8, Buffer)> = Vec::new();
    for step in 0..3000 {
        let fill_byte = step as u8;
        // Fills and drains by turns, so that slabs retire.
        if held.is_empty() || random(10) < [7, 1][step / 500 % 2] {
            let bytes = [random(100), random(40_000), random(3 * MIB), random(40_000)][step % 4];
            let bytes = if step % 700 == 0 { SLAB_BYTES + bytes } else { bytes };
            let alignment = [1, BLOCK][random(2)];
            let mut buffer = pool.take(bytes, alignment);
            assert_eq!((buffer.len(), buffer.as_ptr().addr() % alignment), (bytes, 0));
            buffer.copy_from_slice(&vec![fill_byte; bytes]);
            held.push((fill_byte, buffer));
            continue;
        }
        let (fill_byte, mut buffer) = held.swap_remove(random(held.len()));
        let before = buffer.len();
        match random(12) {
            0 => held.extend([(fill_byte, buffer.split_off(random(before + 1))), (fill_byte, buffer)]),
            1 => {
                let added = vec![fill_byte; random(MIB)];
                buffer.grow(before + added.len());
                buffer[before..].copy_from_slice(&added);
                held.push((fill_byte, buffer));
            }
            2 if step % 10 == 0 => pool.trim(),
            _ => assert!(is_filled(&buffer, fill_byte), "step {step}"),
        }
    }
    assert!(held.iter().all(|(fill_byte, buffer)| is_filled(buffer, *fill_byte)));
    drop(held);
    assert!(pool.mapped().len() <= 2);
    pool.trim();
    assert!(pool.mapped().is_empty());
}

#[test]
fn long_lived_buffers_do_not_keep_the_rest_of_their_slabs() {
    let pool = new_pool();
    let mut held: Vec<_> = (0..10_000).map(|n| (n, filled(pool, 10_001, n as u8))).collect();
    for step in [2, 8, 256] {
        held.retain(|(n, _)| n % step == 0);
        let own_pages = held.len() * (10_001 + 2 * PAGE_MAX);
        assert!(resident_bytes(pool) <= own_pages + SPARE_BYTES_MIN + SLAB_BYTES);
    }
    pool.trim();
    assert!(resident_bytes(pool) <= held.len() * 2 * PAGE_MAX);
    assert!(held.iter().all(|(n, buffer)| is_filled(buffer, *n as u8)));
}

#[test]
fn a_buffer_grows_in_place_unless_its_neighbour_is_in_use() {
    let pool = new_pool();
    let mut buffer = filled(pool, MIB, 1);
    let address = buffer.as_ptr();
    buffer.grow(2 * MIB);
    assert_eq!((buffer.as_ptr(), buffer.len()), (address, 2 * MIB));
    let neighbour = filled(pool, MIB, 2);
    buffer.grow(3 * MIB);
    buffer[MIB..].fill(1);
    assert!(buffer.as_ptr() != address && is_filled(&buffer, 1) && is_filled(&neighbour, 2));
}

#[test]
fn only_the_last_slice_of_a_buffer_is_taken_without_a_copy() {
    let frame = filled(new_pool(), MIB, 7).share();
    let slice = frame.slice(10..20_000);
    let address = slice.as_ptr();
    let mut copy = Buffer::take_or_copy(slice.clone());
    copy.fill(8);
    assert!(is_filled(&frame, 7));
    drop(frame);
    let taken = Buffer::take_or_copy(slice);
    assert_eq!((taken.as_ptr(), taken.len()), (address, 19_990));
    assert!(is_filled(&Buffer::take_or_copy(Bytes::from(vec![9; MIB])), 9));
}

#[test]
fn separated_slices_are_taken_and_freed_one_by_one() {
    let pool = new_pool();
    let frame = filled(pool, SLAB_BYTES, 7).share();
    let mut slices = [10..MIB, MIB..MIB + 5, 2 * MIB..3 * MIB].map(|place| frame.slice(place));
    let addresses = slices.each_ref().map(|slice| slice.as_ptr());
    separate(&mut slices);
    assert_ne!(Buffer::take_or_copy(slices[0].clone()).as_ptr(), addresses[0], "the frame is still held");
    drop(frame);
    slices.reverse();
    separate(&mut slices);
    slices.reverse();
    separate(&mut slices);
    assert_eq!(slices.each_ref().map(|slice| slice.as_ptr()), addresses);
    let [first, small, last] = slices;
    let mut first = Buffer::take_or_copy(first);
    assert_eq!(first.as_ptr(), addresses[0]);
    first.fill(0);
    let _others = (filled(pool, 9 * MIB, 0), filled(pool, MIB - 5, 0));
    assert!(pool.mapped().len() == 1 && is_filled(&small, 7) && is_filled(&last, 7));
}
