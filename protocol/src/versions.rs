//! Which APIs and versions this broker offers: the one table behind ApiVersions.
//!
//! An API has a row only if it has a handler; a test of the handlers checks that. `offered` is what
//! ApiVersions advertises, and `accepted` is what the broker decodes. They differ only where they
//! differ in Kafka.
//!
//! Each row goes up to the last version of Kafka 4.4, except:
//!
//! - **Produce** is offered from 0 and accepted from 3: librdkafka does not compress unless version
//!   0 is in the range (KAFKA-18659).
//! - **InitProducerId** stops at 5: 6 (two-phase commit, KIP-939) is unstable in Kafka itself.
//!
//! **Fetch** 15 and up carry replica state, which only followers fill in.

use std::ops::RangeInclusive;

use crate::messages::ApiKey;

/// One row of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiRow {
    /// The API.
    pub key: ApiKey,
    /// The versions that ApiVersions advertises.
    pub offered: RangeInclusive<i16>,
    /// The versions that the broker decodes and handles.
    pub accepted: RangeInclusive<i16>,
}

const fn row(key: ApiKey, first: i16, last: i16) -> ApiRow {
    ApiRow { key, offered: first..=last, accepted: first..=last }
}

/// Every API that the broker offers, by key.
pub const APIS: &[ApiRow] = &[
    ApiRow { key: ApiKey::Produce, offered: 0..=13, accepted: 3..=13 },
    row(ApiKey::Fetch, 4, 18),
    row(ApiKey::ListOffsets, 1, 11),
    row(ApiKey::Metadata, 0, 13),
    row(ApiKey::OffsetCommit, 2, 10),
    row(ApiKey::OffsetFetch, 1, 10),
    row(ApiKey::FindCoordinator, 0, 6),
    // From version 0, which Kafka has restored: librdkafka before 2.11 needs it with Kerberos, and
    // kafka-go uses version 1 (KAFKA-19444).
    row(ApiKey::JoinGroup, 0, 9),
    row(ApiKey::Heartbeat, 0, 4),
    row(ApiKey::LeaveGroup, 0, 5),
    row(ApiKey::SyncGroup, 0, 5),
    row(ApiKey::DescribeGroups, 0, 6),
    row(ApiKey::ListGroups, 0, 5),
    row(ApiKey::SaslHandshake, 0, 1),
    row(ApiKey::ApiVersions, 0, 5),
    row(ApiKey::CreateTopics, 2, 7),
    row(ApiKey::DeleteTopics, 1, 6),
    row(ApiKey::DeleteRecords, 0, 2),
    row(ApiKey::InitProducerId, 0, 5),
    row(ApiKey::OffsetForLeaderEpoch, 2, 4),
    row(ApiKey::AddPartitionsToTxn, 0, 5),
    row(ApiKey::AddOffsetsToTxn, 0, 4),
    row(ApiKey::EndTxn, 0, 5),
    row(ApiKey::WriteTxnMarkers, 1, 2),
    row(ApiKey::TxnOffsetCommit, 0, 6),
    row(ApiKey::DescribeAcls, 1, 3),
    row(ApiKey::CreateAcls, 1, 3),
    row(ApiKey::DeleteAcls, 1, 3),
    row(ApiKey::DescribeConfigs, 1, 4),
    row(ApiKey::AlterConfigs, 0, 2),
    row(ApiKey::AlterReplicaLogDirs, 1, 2),
    row(ApiKey::DescribeLogDirs, 1, 5),
    row(ApiKey::SaslAuthenticate, 0, 2),
    row(ApiKey::CreatePartitions, 0, 3),
    row(ApiKey::CreateDelegationToken, 1, 3),
    row(ApiKey::RenewDelegationToken, 1, 2),
    row(ApiKey::ExpireDelegationToken, 1, 2),
    row(ApiKey::DescribeDelegationToken, 1, 3),
    row(ApiKey::DeleteGroups, 0, 3),
    row(ApiKey::ElectLeaders, 0, 2),
    row(ApiKey::IncrementalAlterConfigs, 0, 1),
    row(ApiKey::AlterPartitionReassignments, 0, 1),
    row(ApiKey::ListPartitionReassignments, 0, 0),
    row(ApiKey::OffsetDelete, 0, 0),
    row(ApiKey::DescribeClientQuotas, 0, 1),
    row(ApiKey::AlterClientQuotas, 0, 1),
    row(ApiKey::DescribeUserScramCredentials, 0, 0),
    row(ApiKey::AlterUserScramCredentials, 0, 0),
    row(ApiKey::DescribeQuorum, 0, 2),
    row(ApiKey::UpdateFeatures, 0, 2),
    row(ApiKey::DescribeCluster, 0, 2),
    row(ApiKey::DescribeProducers, 0, 0),
    row(ApiKey::UnregisterBroker, 0, 0),
    row(ApiKey::DescribeTransactions, 0, 0),
    row(ApiKey::ListTransactions, 0, 2),
    row(ApiKey::ConsumerGroupHeartbeat, 0, 1),
    row(ApiKey::ConsumerGroupDescribe, 0, 1),
    row(ApiKey::ListConfigResources, 0, 1),
    row(ApiKey::DescribeTopicPartitions, 0, 0),
    row(ApiKey::ShareGroupHeartbeat, 1, 1),
    row(ApiKey::ShareGroupDescribe, 1, 1),
    row(ApiKey::ShareFetch, 1, 2),
    row(ApiKey::ShareAcknowledge, 1, 2),
    row(ApiKey::AddRaftVoter, 0, 1),
    row(ApiKey::RemoveRaftVoter, 0, 0),
    row(ApiKey::StreamsGroupHeartbeat, 0, 1),
    row(ApiKey::StreamsGroupDescribe, 0, 1),
    row(ApiKey::DescribeShareGroupOffsets, 0, 1),
    row(ApiKey::AlterShareGroupOffsets, 0, 0),
    row(ApiKey::DeleteShareGroupOffsets, 0, 0),
];

/// The row of `key`, None if the broker does not offer it.
pub fn api(key: ApiKey) -> Option<&'static ApiRow> {
    APIS.binary_search_by_key(&key, |row| row.key).ok().map(|index| &APIS[index])
}

/// Whether a request of `key` in `version` is decoded and handled.
pub fn accepts(key: ApiKey, version: i16) -> bool {
    api(key).is_some_and(|row| row.accepted.contains(&version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_within_the_declarations() {
        assert!(APIS.is_sorted_by_key(|row| row.key));
        for row in APIS {
            let declared = row.key.versions();
            assert!(row.accepted.start() >= declared.start() && row.accepted.end() <= declared.end(), "{row:?}");
            assert!(row.offered.start() <= row.accepted.start() && row.offered.end() == row.accepted.end(), "{row:?}");
            assert_eq!(api(row.key), Some(row));
        }
        assert!(accepts(ApiKey::Produce, 3) && !accepts(ApiKey::Produce, 2));
        assert_eq!(api(ApiKey::ReadShareGroupState), None);
    }
}
