//! Reads many ranges of a file with two system calls, using Linux AIO (`io_submit(2)`). That is
//! asynchronous only with direct I/O.
//!
//! Sequential reads would wait for the disk and wake the thread once per range. io_uring would work
//! too, but containers forbid it by default. AIO is only an optimization: a range that it does not
//! read completely is retried with `pread`, which reports the error.
#![allow(unsafe_code)]

use libc::{SYS_io_destroy, SYS_io_getevents, SYS_io_setup, SYS_io_submit, c_long, c_ulong, syscall};
use parking_lot::Mutex;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

/// The most reads that one caller has in flight.
const DEPTH: usize = 32;

/// Idle contexts, kept because destroying one takes tens of milliseconds. The pool grows to the
/// peak number of concurrent readers.
static UNUSED: Mutex<Vec<Context>> = Mutex::new(Vec::new());

/// A part of a file, and its place in a buffer.
pub struct Piece {
    pub offset: u64,
    pub place: Range<usize>,
}

/// Reads every piece completely. **Blocks.**
pub fn read(file: &File, buffer: &mut [u8], pieces: &[Piece]) -> io::Result<()> {
    for pieces in pieces.chunks(DEPTH) {
        let is_read = if pieces.len() > 1 { read_in_parallel(file, buffer, pieces) } else { [false; DEPTH] };
        for (piece, _) in pieces.iter().zip(is_read).filter(|(_, is_read)| !is_read) {
            file.read_exact_at(&mut buffer[piece.place.clone()], piece.offset)?;
        }
    }
    Ok(())
}

/// Reads the pieces in parallel, and returns which of them were read completely.
fn read_in_parallel(file: &File, buffer: &mut [u8], pieces: &[Piece]) -> [bool; DEPTH] {
    let mut is_read = [false; DEPTH];
    let unused = UNUSED.lock().pop();
    let Some(context) = unused.or_else(Context::new) else { return is_read };
    assert!(pieces.iter().all(|piece| piece.place.start <= piece.place.end && piece.place.end <= buffer.len()));
    let address = buffer.as_mut_ptr().expose_provenance();
    let request = |(number, piece): (usize, &Piece)| Request {
        data: number as u64,
        descriptor: file.as_raw_fd().cast_unsigned(),
        address: (address + piece.place.start) as u64,
        bytes: piece.place.len() as u64,
        offset: piece.offset,
        ..Request::default()
    };
    let mut requests: Vec<Request> = pieces.iter().enumerate().map(request).collect();
    let pointers: Vec<*mut Request> = requests.iter_mut().map(std::ptr::from_mut).collect();
    // SAFETY: the count matches `pointers`, and each request targets a range of `buffer`, which is
    // borrowed exclusively. This function neither touches it nor returns until all submitted
    // requests have finished: their events arrive, or dropping the context waits for them.
    let mut in_flight = unsafe { syscall(SYS_io_submit, context.0, pointers.len() as c_long, pointers.as_ptr()) };
    let mut events = [Event::default(); DEPTH];
    while in_flight > 0 {
        let no_timeout = std::ptr::null::<libc::timespec>();
        // SAFETY: `events` holds `DEPTH` entries, and at most `DEPTH` requests are in flight.
        let reaped =
            unsafe { syscall(SYS_io_getevents, context.0, in_flight, in_flight, events.as_mut_ptr(), no_timeout) };
        if reaped < 0 && io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
            return is_read;
        }
        for event in &events[..reaped.max(0) as usize] {
            is_read[event.data as usize] = usize::try_from(event.result) == Ok(pieces[event.data as usize].place.len());
            in_flight -= 1;
        }
    }
    UNUSED.lock().push(context);
    is_read
}

/// `aio_context_t`.
struct Context(c_ulong);

impl Context {
    /// `None` if AIO is forbidden, or the kernel's limit is reached.
    fn new() -> Option<Self> {
        let mut id: c_ulong = 0;
        // SAFETY: the kernel writes only to `id`.
        (unsafe { syscall(SYS_io_setup, DEPTH as c_long, &raw mut id) } == 0).then(|| Self(id))
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: `self` owns the context, which is not used afterwards.
        unsafe { syscall(SYS_io_destroy, self.0) };
    }
}

/// `struct iocb` of `linux/aio_abi.h`. The operation 0 is a read.
#[derive(Default)]
#[repr(C)]
struct Request {
    data: u64,
    key_and_flags: u64,
    operation_and_priority: u32,
    descriptor: u32,
    address: u64,
    bytes: u64,
    offset: u64,
    unused: [u64; 2],
}

/// `struct io_event`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Event {
    data: u64,
    request: u64,
    /// The bytes read, or a negated errno.
    result: i64,
    unused: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_piece_comes_to_its_place_and_one_that_is_not_there_is_an_error() {
        let content: Vec<u8> = (0..100_000_u32).map(|n| (n % 251) as u8).collect();
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&content, 0).unwrap();
        let mut pieces: Vec<_> =
            (0..100).map(|n| Piece { offset: 99_000 - n as u64 * 1000, place: n * 10..n * 10 + 10 }).collect();
        let mut buffer = [0; 1000];
        read(&file, &mut buffer, &pieces).unwrap();
        assert!(pieces.iter().all(|piece| buffer[piece.place.clone()] == content[piece.offset as usize..][..10]));
        pieces[1].offset = 99_995;
        assert_eq!(read(&file, &mut buffer, &pieces).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        if Context::new().is_some() {
            assert_eq!(read_in_parallel(&file, &mut buffer, &pieces[..3])[..3], [true, false, true]);
        }
    }
}
