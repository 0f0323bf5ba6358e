//! Index changes, encoded as a RocksDB write batch. Part of the disk format: the journal has them.
//!
//! The format is that of RocksDB's `db/write_batch.cc`: sequence u64, count u32, then for each
//! operation a tag, a column family unless it is the default one, and one or two strings with their
//! lengths. It is encoded here because RocksDB's C API cannot join two batches.

use crate::journal::{extent, matches_its_crc};
use ::rocksdb::{AsColumnFamilyRef, WriteBatch};
use rookery_base::varint;
use rookery_protocol::batch::HEADER_BYTES;

const COUNT_AT: usize = 8;
const OPERATIONS_AT: usize = 12;
/// Enough for the locations of a few batches.
const INITIAL_CAPACITY: usize = 256;

const DELETE: u8 = 0x0;
const PUT: u8 = 0x1;
const FAMILY_DELETE: u8 = 0x4;
const FAMILY_PUT: u8 = 0x5;
const FAMILY_DELETE_RANGE: u8 = 0xe;
const DELETE_RANGE: u8 = 0xf;

/// The number by which one database knows a column family.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FamilyId(usize);

impl FamilyId {
    pub const DEFAULT: Self = Self(0);

    pub fn number(self) -> usize {
        self.0
    }

    /// Reads the number from an operation that RocksDB encodes: the bindings do not expose it.
    pub fn of(family: &impl AsColumnFamilyRef) -> Self {
        let mut probe = WriteBatch::default();
        probe.delete_cf(family, b"");
        match probe.data()[OPERATIONS_AT..].split_first() {
            Some((&FAMILY_DELETE, mut rest)) => Self(get_varint(&mut rest).expect("the number follows the tag")),
            Some((&DELETE, _)) => Self::DEFAULT,
            other => unreachable!("RocksDB encoded a deletion as {other:?}"),
        }
    }
}

/// Operations that are applied atomically and in order.
pub struct Changes {
    bytes: Vec<u8>,
    count: u32,
}

impl Default for Changes {
    fn default() -> Self {
        let mut bytes = Vec::with_capacity(INITIAL_CAPACITY);
        bytes.extend_from_slice(&[0; OPERATIONS_AT]);
        Self { bytes, count: 0 }
    }
}

impl Changes {
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The number of operations.
    pub fn count(&self) -> usize {
        self.count as usize
    }

    pub fn put(&mut self, family: FamilyId, key: &[u8], value: &[u8]) {
        self.add(family, PUT, FAMILY_PUT, &[key, value]);
    }

    pub fn delete(&mut self, family: FamilyId, key: &[u8]) {
        self.add(family, DELETE, FAMILY_DELETE, &[key]);
    }

    /// Deletes the keys in `from..to`.
    pub fn delete_range(&mut self, family: FamilyId, from: &[u8], to: &[u8]) {
        self.add(family, DELETE_RANGE, FAMILY_DELETE_RANGE, &[from, to]);
    }

    /// Adds the operations of `later` after these.
    pub fn append(&mut self, later: Self) {
        if self.count == 0 {
            *self = later;
        } else {
            self.bytes.extend_from_slice(&later.bytes[OPERATIONS_AT..]);
            self.add_to_count(later.count);
        }
    }

    fn add(&mut self, family: FamilyId, default_tag: u8, family_tag: u8, strings: &[&[u8]]) {
        if family == FamilyId::DEFAULT {
            self.bytes.push(default_tag);
        } else {
            self.bytes.push(family_tag);
            varint::put(&mut self.bytes, family.0 as u64);
        }
        for string in strings {
            varint::put(&mut self.bytes, string.len() as u64);
            self.bytes.extend_from_slice(string);
        }
        self.add_to_count(1);
    }

    fn add_to_count(&mut self, operations: u32) {
        self.count += operations;
        self.bytes[COUNT_AT..OPERATIONS_AT].copy_from_slice(&self.count.to_le_bytes());
    }
}

/// One decoded operation.
pub enum Operation<'a> {
    Put { key: &'a [u8], value: &'a [u8] },
    Delete { key: &'a [u8] },
    DeleteRange { from: &'a [u8], to: &'a [u8] },
}

/// The operations of encoded [`Changes`], in order. `None` if the bytes are anything else.
pub fn operations(changes: &[u8]) -> Option<Vec<(FamilyId, Operation<'_>)>> {
    let (header, mut rest) = changes.split_first_chunk::<OPERATIONS_AT>()?;
    let count = u32::from_le_bytes([header[8], header[9], header[10], header[11]]);
    let operations = (0..count).map(|_| get_operation(&mut rest)).collect::<Option<_>>()?;
    rest.is_empty().then_some(operations)
}

/// Whether bytes are encoded [`Changes`] in which every small batch and extent matches its CRC.
pub fn is_well_formed(changes: &[u8]) -> bool {
    let is_intact = |(family, operation): &(FamilyId, Operation<'_>)| match operation {
        // Locations and time index entries are shorter than a batch header.
        Operation::Put { value, .. } if *family != FamilyId::DEFAULT => {
            value.len() < HEADER_BYTES || matches_its_crc(value) || extent::decode(value).is_some()
        }
        _ => true,
    };
    operations(changes).is_some_and(|operations| operations.iter().all(is_intact))
}

fn get_operation<'a>(rest: &mut &'a [u8]) -> Option<(FamilyId, Operation<'a>)> {
    let tag = *rest.split_off_first()?;
    let family = match tag {
        FAMILY_DELETE | FAMILY_PUT | FAMILY_DELETE_RANGE => FamilyId(get_varint(rest).filter(|id| *id > 0)?),
        _ => FamilyId::DEFAULT,
    };
    let mut string = || get_varint(rest).and_then(|length| rest.split_off(..length));
    let key = string()?;
    let operation = match tag {
        DELETE | FAMILY_DELETE => Operation::Delete { key },
        PUT | FAMILY_PUT => Operation::Put { key, value: string()? },
        DELETE_RANGE | FAMILY_DELETE_RANGE => Operation::DeleteRange { from: key, to: string()? },
        _ => return None,
    };
    Some((family, operation))
}

fn get_varint(rest: &mut &[u8]) -> Option<usize> {
    varint::get(rest, 5).map(|value| value as usize)
}
