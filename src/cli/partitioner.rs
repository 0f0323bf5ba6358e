//! The default partitioners of the two families of Kafka clients, which map a key to different
//! partitions. A tombstone deletes a key only in its own partition.

use clap::ValueEnum;
use rookery_client::partition_of_key;

/// The aliases are the values of librdkafka's setting `partitioner`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Partitioner {
    #[default]
    #[value(alias = "murmur2_random")]
    Java,
    #[value(alias = "consistent_random")]
    Librdkafka,
}

impl Partitioner {
    /// `None` if any partition will do. librdkafka treats an empty key like a missing one
    /// (`rd_kafka_msg_partitioner_consistent_random`), and hashes others with zlib's CRC-32.
    pub fn partition(self, key: &[u8], partitions: usize) -> Option<usize> {
        let count = u32::try_from(partitions).unwrap_or(u32::MAX).max(1);
        match self {
            Self::Java => Some(partition_of_key(key, count) as usize),
            Self::Librdkafka if key.is_empty() => None,
            Self::Librdkafka => Some((crc_fast::crc32_iso_hdlc(key) % count) as usize),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn librdkafka_takes_the_unsigned_crc_of_a_key_that_is_not_empty() {
        assert_eq!(Partitioner::Librdkafka.partition(b"123456789", 1000), Some(0xcbf4_3926 % 1000));
        assert_eq!(Partitioner::Librdkafka.partition(b"", 3), None);
        assert!(Partitioner::Java.partition(b"", 3).is_some());
    }
}
