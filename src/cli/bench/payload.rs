//! Builds the record batches of `rookery bench` cheaply.
//!
//! All records of a run have the same size, so batches differ only in their header and in each
//! record's *stamp*: its number, and the time at which it is due to be sent. A buffer is filled
//! once with the records of a full batch. After that, a record costs 24 bytes written in place, and
//! a batch one checksum. A smaller batch is a prefix of the same bytes. A buffer is reused once its
//! batch is acknowledged.
//!
//! With compression, every batch is compressed separately, because its records hold their due
//! times.

use super::pace::Nanos;
use anyhow::{Context, Result, bail};
use bytes::{Bytes, BytesMut};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rookery_protocol::batch::{
    HEADER_BYTES, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, RecordBatch, RecordBatchBuilder, RecordBatchHeader,
    TimestampType,
};
use rookery_protocol::compression::Compression;
use std::ops::Range;

/// The first bytes of every value, which identify the record and give its due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// When the record was due, by the clock of its run.
    pub due: Nanos,
    /// The producer's number in the upper 16 bits, and its record counter in the others.
    pub number: u64,
    pub run: u64,
}

/// The size of a [`Stamp`], and so the smallest size of a value.
pub const STAMP_BYTES: usize = 24;
/// The low bits of a stamp's number, which hold the record counter.
const COUNTER_BITS: u32 = 48;

impl Stamp {
    /// The stamp number of a producer's record `counter`.
    pub fn number(producer: u16, counter: u64) -> u64 {
        u64::from(producer) << COUNTER_BITS | counter
    }

    pub fn producer(&self) -> usize {
        (self.number >> COUNTER_BITS) as usize
    }

    fn write(self, value: &mut [u8]) {
        value[..8].copy_from_slice(&self.due.to_be_bytes());
        value[8..16].copy_from_slice(&self.number.to_be_bytes());
        value[16..24].copy_from_slice(&self.run.to_be_bytes());
    }

    /// Reads the stamp of a value; `None` if the value is too short.
    pub fn read(value: &[u8]) -> Option<Self> {
        let number = |at: usize| Some(u64::from_be_bytes(value.get(at..at + 8)?.try_into().ok()?));
        Some(Self { due: number(0)?, number: number(8)?, run: number(16)? })
    }
}

/// The sizes and the compression of a run's records.
#[derive(Clone, Debug)]
pub struct Shape {
    /// Bytes of a value, at least [`STAMP_BYTES`].
    pub value_bytes: usize,
    /// Bytes of a key; no key if 0.
    pub key_bytes: usize,
    /// Size of a full batch with its header, before compression. A larger record gets a batch of
    /// its own.
    pub batch_bytes: usize,
    pub codec: Compression,
    /// The fraction of a value that is constant, and so compressible, from 0 to 1.
    pub compressibility: f64,
}

impl Shape {
    /// The range of a value that is random, and so incompressible.
    fn random_part(&self) -> Range<usize> {
        let free = self.value_bytes - STAMP_BYTES;
        let constant_bytes = (free as f64 * self.compressibility).round() as usize;
        STAMP_BYTES..self.value_bytes - constant_bytes.min(free)
    }

    /// The size of a record's key and value together.
    pub fn user_bytes(&self) -> u64 {
        (self.value_bytes + self.key_bytes) as u64
    }
}

/// The byte positions of the records in a full batch.
struct Layout {
    /// Where each record ends.
    ends: Vec<usize>,
    /// Where each value begins.
    stamps: Vec<usize>,
}

impl Layout {
    fn of(batch: &RecordBatch) -> Result<Self> {
        let plain = batch.plain_records(usize::MAX)?;
        let (mut ends, mut stamps) = (Vec::new(), Vec::new());
        for record in batch.walk(&plain) {
            let value = record?.value.context("a record has no value")?;
            let at = HEADER_BYTES + (value.as_ptr().addr() - plain.as_ptr().addr());
            stamps.push(at);
            // One byte follows the value: the header count, which is 0.
            ends.push(at + value.len() + 1);
        }
        Ok(Self { ends, stamps })
    }
}

/// Identifies a producer in batch headers and in stamps.
#[derive(Clone, Copy, Debug)]
pub struct ProducerIdentity {
    /// Its id and epoch, if it is an idempotent one.
    pub id: Option<(i64, i16)>,
    /// Its number in this run.
    pub number: u16,
    pub run: u64,
}

/// Builds one producer's batches, and reuses their buffers.
pub struct BatchFactory {
    shape: Shape,
    producer: ProducerIdentity,
    layout: Layout,
    random: StdRng,
    spare_buffers: Vec<BytesMut>,
}

/// Consecutive records with the same due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    pub due: Nanos,
    pub count: u32,
}

/// A batch that takes more records.
pub struct OpenBatch {
    buffer: BytesMut,
    count: usize,
    runs: Vec<Run>,
}

impl OpenBatch {
    /// When its records were due, in order.
    pub fn runs(&self) -> &[Run] {
        &self.runs
    }

    /// When the first of its records was due.
    pub fn first_due(&self) -> Option<Nanos> {
        self.runs.first().map(|run| run.due)
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// A batch with its final bytes.
pub struct SealedBatch {
    /// As on the wire.
    pub bytes: Bytes,
    /// When its records were due, in order.
    pub runs: Vec<Run>,
    pub count: u32,
    /// Sequence of its last record, [`NO_SEQUENCE`] if it has none.
    pub last_sequence: i32,
    /// The whole buffer, kept for reuse. `bytes` is its prefix, or is compressed from it.
    buffer: Bytes,
}

impl BatchFactory {
    pub fn new(shape: Shape, producer: ProducerIdentity) -> Result<Self> {
        if shape.value_bytes < STAMP_BYTES {
            bail!("--record-bytes {}: must be at least {STAMP_BYTES} bytes", shape.value_bytes);
        }
        let seed = producer.run ^ u64::from(producer.number);
        let mut factory = Self {
            shape,
            producer,
            layout: Layout { ends: Vec::new(), stamps: Vec::new() },
            random: StdRng::seed_from_u64(seed),
            spare_buffers: Vec::new(),
        };
        let (batch, layout) = factory.fill()?;
        factory.layout = layout;
        factory.spare_buffers.push(batch);
        Ok(factory)
    }

    /// The number of records in a full batch.
    pub fn batch_records(&self) -> usize {
        self.layout.ends.len()
    }

    /// A new buffer full of records.
    fn fill(&mut self) -> Result<(BytesMut, Layout)> {
        let Shape { value_bytes, key_bytes, batch_bytes, .. } = self.shape;
        let (mut key, mut value) = (vec![0; key_bytes], vec![b'.'; value_bytes]);
        let random = self.shape.random_part();
        let mut builder = RecordBatchBuilder::new();
        let mut largest = 0;
        while builder.is_empty() || builder.plain_size() + largest <= batch_bytes {
            let before = builder.plain_size();
            self.random.fill_bytes(&mut key);
            self.random.fill_bytes(&mut value[random.clone()]);
            builder.push(0, (key_bytes > 0).then_some(&key[..]), Some(&value), &[]);
            // The varints of a later record are longer, by at most 4 bytes.
            largest = builder.plain_size() - before + 4;
        }
        let batch = builder.build()?;
        let layout = Layout::of(&batch)?;
        Ok((BytesMut::from(batch.into_bytes()), layout))
    }

    /// Opens an empty batch, in a reused buffer if there is one.
    pub fn open(&mut self) -> Result<OpenBatch> {
        let buffer = match self.spare_buffers.pop() {
            Some(blank) => blank,
            None => self.fill()?.0,
        };
        Ok(OpenBatch { buffer, count: 0, runs: Vec::new() })
    }

    /// How many more records a batch takes.
    pub fn free_records(&self, batch: &OpenBatch) -> usize {
        self.batch_records() - batch.count
    }

    /// Adds record `counter`. The batch must not be full.
    pub fn push(&self, batch: &mut OpenBatch, due: Nanos, counter: u64) {
        let number = Stamp::number(self.producer.number, counter);
        let stamp = Stamp { due, number, run: self.producer.run };
        stamp.write(&mut batch.buffer[self.layout.stamps[batch.count]..]);
        batch.count += 1;
        match batch.runs.last_mut() {
            Some(run) if run.due == due => run.count += 1,
            _ => batch.runs.push(Run { due, count: 1 }),
        }
    }

    /// Finishes a batch, which must not be empty: writes the header, compresses and checksums it.
    /// Every record gets `timestamp`, in milliseconds since 1970.
    pub fn seal(&self, batch: OpenBatch, timestamp: i64, base_sequence: i32) -> Result<SealedBatch> {
        let OpenBatch { mut buffer, count, runs } = batch;
        let end = self.layout.ends[count - 1];
        let records_count = i32::try_from(count).context("a batch has too many records")?;
        let (producer_id, producer_epoch, base_sequence) = match self.producer.id {
            Some((id, epoch)) => (id, epoch, base_sequence),
            None => (NO_PRODUCER_ID, NO_PRODUCER_EPOCH, NO_SEQUENCE),
        };
        let mut header = RecordBatchHeader {
            base_offset: 0,
            batch_length: 0,
            partition_leader_epoch: -1,
            crc: 0,
            attributes: RecordBatchHeader::attributes_of(self.shape.codec, TimestampType::CreateTime, false, false),
            last_offset_delta: records_count - 1,
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            producer_id,
            producer_epoch,
            base_sequence,
            records_count,
        };
        let (bytes, buffer) = if self.shape.codec == Compression::None {
            header.seal(&mut buffer[..end])?;
            let buffer = buffer.freeze();
            (buffer.slice(..end), buffer)
        } else {
            let mut compressed = vec![0; HEADER_BYTES];
            compressed.extend_from_slice(&self.shape.codec.compress(&buffer[HEADER_BYTES..end])?);
            header.seal(&mut compressed)?;
            (compressed.into(), buffer.freeze())
        };
        let last_sequence = header.last_sequence();
        Ok(SealedBatch { bytes, runs, count: records_count.unsigned_abs(), last_sequence, buffer })
    }

    /// Keeps a finished batch's buffer for reuse, unless something else still references it.
    pub fn reclaim(&mut self, batch: SealedBatch) {
        let SealedBatch { bytes, buffer, .. } = batch;
        drop(bytes);
        if let Ok(blank) = buffer.try_into_mut() {
            self.spare_buffers.push(blank);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_protocol::batch::ProduceRules;
    use rookery_protocol::compression::DecompressionLimits;

    fn shape(codec: Compression) -> Shape {
        Shape { value_bytes: 100, key_bytes: 0, batch_bytes: 16 << 10, codec, compressibility: 0.5 }
    }

    fn producer(number: u16) -> ProducerIdentity {
        ProducerIdentity { id: Some((7, 1)), number, run: 99 }
    }

    /// Every check that a broker has, and the stamps.
    fn stamps(batch: &SealedBatch) -> Vec<Stamp> {
        let rules = ProduceRules::default();
        let checked = RecordBatch::from_produce(batch.bytes.clone(), &rules).unwrap();
        checked.clone().validate_records(&rules, DecompressionLimits::of(1 << 20), &mut ()).unwrap();
        assert!(checked.records(1 << 20).unwrap().map(|record| record.unwrap().offset).eq(0..checked.next_offset()));
        let plain = checked.plain_records(1 << 20).unwrap();
        checked.walk(&plain).map(|record| Stamp::read(record.unwrap().value.unwrap()).unwrap()).collect()
    }

    #[test]
    fn batches_of_any_length_are_what_a_broker_takes() {
        for codec in Compression::ALL {
            let mut factory = BatchFactory::new(shape(codec), producer(3)).unwrap();
            let full = factory.batch_records();
            assert!((140..=160).contains(&full), "{full}");
            for count in [1, 2, 63, 64, 65, full] {
                let mut batch = factory.open().unwrap();
                (0..count as u64).for_each(|n| factory.push(&mut batch, 1000 + n / 2, n));
                assert_eq!(factory.free_records(&batch), full - count);
                let sealed = factory.seal(batch, 1_700_000_000_000, i32::MAX - 5).unwrap();
                let expected = |n: u64| Stamp { due: 1000 + n / 2, number: Stamp::number(3, n), run: 99 };
                assert_eq!(stamps(&sealed), (0..count as u64).map(expected).collect::<Vec<_>>(), "{codec}");
                let header = *RecordBatch::parse(sealed.bytes.clone()).unwrap().header();
                let said = (header.producer_id, header.producer_epoch, header.base_sequence, header.max_timestamp);
                assert_eq!(said, (7, 1, i32::MAX - 5, 1_700_000_000_000));
                assert_eq!(sealed.last_sequence, header.last_sequence());
                assert_eq!(sealed.runs.iter().map(|run| run.count).sum::<u32>(), sealed.count);
                factory.reclaim(sealed);
            }
        }
    }

    #[test]
    fn a_buffer_that_was_used_before_leaves_no_trace() {
        let mut factory = BatchFactory::new(shape(Compression::None), producer(0)).unwrap();
        for turn in 0..10 {
            let mut batch = factory.open().unwrap();
            (0..10 + turn % 3).for_each(|n| factory.push(&mut batch, turn, 100 * turn + n));
            let sealed = factory.seal(batch, 0, 0).unwrap();
            assert!(stamps(&sealed).iter().all(|stamp| stamp.due == turn && stamp.number / 100 == turn));
            factory.reclaim(sealed);
            assert_eq!(factory.spare_buffers.len(), 1, "one buffer is enough");
        }
    }

    #[test]
    fn a_buffer_that_is_still_looked_at_is_not_used_again() {
        let mut factory = BatchFactory::new(shape(Compression::None), producer(0)).unwrap();
        let mut batch = factory.open().unwrap();
        factory.push(&mut batch, 1, 1);
        let sealed = factory.seal(batch, 0, 0).unwrap();
        let held = sealed.bytes.clone();
        factory.reclaim(sealed);
        let mut batch = factory.open().unwrap();
        factory.push(&mut batch, 2, 2);
        let stamp = held[held.len() - 101..].to_vec();
        assert_eq!(Stamp::read(&stamp).unwrap().due, 1);
    }

    #[test]
    fn keys_large_records_and_incompressible_values() {
        let shape = Shape {
            value_bytes: 5000,
            key_bytes: 20,
            batch_bytes: 1000,
            codec: Compression::Zstd,
            compressibility: 0.0,
        };
        let user_bytes = shape.user_bytes();
        let mut factory = BatchFactory::new(shape, ProducerIdentity { id: None, number: 0, run: 1 }).unwrap();
        assert_eq!((factory.batch_records(), user_bytes), (1, 5020), "a large record makes a batch of its own");
        let mut batch = factory.open().unwrap();
        factory.push(&mut batch, 0, 0);
        let sealed = factory.seal(batch, 0, 17).unwrap();
        let parsed = RecordBatch::parse(sealed.bytes.clone()).unwrap();
        assert!(!parsed.header().has_producer_id() && sealed.last_sequence == NO_SEQUENCE);
        assert_eq!(parsed.records(1 << 20).unwrap().next().unwrap().unwrap().key.unwrap().len(), 20);
        assert!(sealed.bytes.len() > 5000, "nothing can be saved");

        let half = Shape {
            value_bytes: 1024,
            key_bytes: 0,
            batch_bytes: 64 << 10,
            codec: Compression::Lz4,
            compressibility: 0.5,
        };
        let mut factory = BatchFactory::new(half, producer(0)).unwrap();
        let mut batch = factory.open().unwrap();
        let count = factory.batch_records();
        (0..count as u64).for_each(|n| factory.push(&mut batch, n, n));
        let compressed = factory.seal(batch, 0, 0).unwrap().bytes.len();
        assert!((count * 480..count * 600).contains(&compressed), "{compressed} bytes for {count} records");
    }

    #[test]
    fn a_value_without_room_for_its_stamp_is_refused() {
        let small = Shape { value_bytes: STAMP_BYTES - 1, ..shape(Compression::None) };
        assert!(BatchFactory::new(small, producer(0)).is_err());
    }
}
