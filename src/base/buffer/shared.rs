//! Turns the last slices of a buffer back into buffers, so that a leader can set the offsets of a
//! batch where it was received.
//!
//! [`Bytes`] does not reveal its owner, so shared buffers are listed by address. A caller finds the
//! buffer there, drops its slices, and owns the buffer if nothing else refers to it.

use super::Buffer;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};

/// A smaller slice costs less to copy than to take out of its buffer.
pub const SHARED_BYTES_MIN: usize = 8 << 10;

/// Each buffer and its end, by its start. No buffer is dropped under this lock.
static SHARED: Mutex<BTreeMap<usize, (usize, Weak<ListedBuffer>)>> = Mutex::new(BTreeMap::new());

/// A buffer that is in [`SHARED`]. It leaves the list before its address can be reused.
struct ListedBuffer(Buffer);

impl Drop for ListedBuffer {
    fn drop(&mut self) {
        SHARED.lock().remove(&self.0.range.start);
    }
}

struct Owner(Arc<ListedBuffer>);

impl AsRef<[u8]> for Owner {
    fn as_ref(&self) -> &[u8] {
        &self.0.0
    }
}

impl Buffer {
    /// The same bytes, which [`take_or_copy`](Self::take_or_copy) and [`separate`] can take back.
    pub fn share(self) -> Bytes {
        if self.len() < SHARED_BYTES_MIN {
            return Bytes::from_owner(self);
        }
        let listed = Arc::new(ListedBuffer(self));
        SHARED.lock().insert(listed.0.range.start, (listed.0.range.end, Arc::downgrade(&listed)));
        Bytes::from_owner(Owner(listed))
    }

    /// A buffer with exactly these bytes. It has their memory if they are the last slice of a
    /// [shared](Self::share) buffer, the rest of which is freed.
    pub fn take_or_copy(mut bytes: Bytes) -> Self {
        take_all(std::slice::from_mut(&mut bytes)).and_then(|mut taken| taken.pop()).unwrap_or_else(|| {
            let mut copy = Self::new(bytes.len());
            copy.copy_from_slice(&bytes);
            copy
        })
    }
}

/// Gives each slice a shared buffer of its own, and frees the bytes between them. Does nothing
/// unless they ascend, and are all that is left of one shared buffer. No byte moves.
pub fn separate(slices: &mut [Bytes]) {
    let taken = take_all(slices).unwrap_or_default();
    slices.iter_mut().zip(taken).for_each(|(slice, buffer)| *slice = buffer.share());
}

/// Empties the slices and returns a buffer for each, or leaves them as they are.
fn take_all(slices: &mut [Bytes]) -> Option<Vec<Buffer>> {
    let address = slices.first()?.as_ptr().addr();
    // The shared buffer that contains the first slice.
    let listed = SHARED.lock().range(..=address).next_back().filter(|(_, (end, _))| address < *end)?.1.1.upgrade()?;
    let whole = listed.0.range.clone();
    let mut end = whole.start;
    let place_of = |slice: &Bytes| {
        let start = slice.as_ptr().addr();
        let follows = start >= std::mem::replace(&mut end, start + slice.len());
        (follows && end <= whole.end).then(|| start - whole.start..end - whole.start)
    };
    let places = slices.iter().map(place_of).collect::<Option<Vec<Range<usize>>>>()?;
    slices.fill(Bytes::new());
    match Arc::try_unwrap(listed) {
        Ok(mut listed) => {
            let mut rest = listed.0.split_off(0);
            drop(listed);
            let take = |place: Range<usize>| {
                drop(rest.split_off(place.end));
                rest.split_off(place.start)
            };
            let mut taken: Vec<Buffer> = places.into_iter().rev().map(take).collect();
            taken.reverse();
            Some(taken)
        }
        Err(listed) => {
            let bytes = Bytes::from_owner(Owner(listed));
            slices.iter_mut().zip(places).for_each(|(slice, place)| *slice = bytes.slice(place));
            None
        }
    }
}
