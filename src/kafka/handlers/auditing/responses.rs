//! Reads a response for the audit log: the result of each changed resource, by the keys that
//! `requests.rs` assigns.

use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ResponseKind;
use rookery_security::audit::AuditOutcome;
use std::collections::{BTreeMap, BTreeSet};

/// The errors that leave a change's outcome unknown. A coordinator returns
/// COORDINATOR_NOT_AVAILABLE when its write times out.
const TIMEOUTS: [ErrorCode; 2] = [ErrorCode::RequestTimedOut, ErrorCode::CoordinatorNotAvailable];

#[derive(Default)]
pub(super) struct Results {
    /// The response's own error code, if it has that field.
    overall: Option<i16>,
    codes: BTreeMap<String, BTreeSet<i16>>,
}

impl Results {
    pub fn of(response: &ResponseKind) -> Self {
        let mut results = Self { overall: overall_code(response), ..Self::default() };
        results.add_items(response);
        results
    }

    /// The outcome, and the name of an error or the empty string.
    pub fn outcome(&self, key: &str) -> (AuditOutcome, &'static str) {
        // The resource's own codes apply unless it has none, or the whole request has failed.
        let own = self.codes.get(key).filter(|codes| !codes.is_empty() && self.overall.is_none_or(|code| code == 0));
        let codes = own.cloned().unwrap_or_else(|| self.overall.into_iter().collect());
        let error = codes.iter().find(|code| **code != 0);
        let outcome = match error {
            _ if codes.is_empty() || TIMEOUTS.iter().any(|error| codes.contains(&error.code())) => {
                AuditOutcome::Unknown
            }
            None => AuditOutcome::Success,
            Some(_) if codes.contains(&0) => AuditOutcome::Partial,
            Some(_) => AuditOutcome::Failure,
        };
        (outcome, error.and_then(|code| ErrorCode::from_code(*code)).map_or("", ErrorCode::name))
    }

    fn add(&mut self, key: impl ToString, codes: impl IntoIterator<Item = i16>) {
        self.codes.entry(key.to_string()).or_default().extend(codes);
    }

    fn add_numbered(&mut self, codes: impl Iterator<Item = i16>) {
        codes.enumerate().for_each(|(index, code)| self.add(index, [code]));
    }

    fn add_items(&mut self, response: &ResponseKind) {
        use ResponseKind::*;
        macro_rules! codes {
            ($list:expr) => {
                $list.iter().map(|result| result.error_code)
            };
        }
        match response {
            CreateTopics(r) => r.topics.iter().for_each(|t| self.add(&t.name, [t.error_code])),
            DeleteTopics(r) => r.responses.iter().for_each(|t| {
                self.add(t.name.as_deref().unwrap_or_default(), [t.error_code]);
                self.add(t.topic_id, [t.error_code]);
            }),
            CreatePartitions(r) => r.results.iter().for_each(|t| self.add(&t.name, [t.error_code])),
            DeleteRecords(r) => r.topics.iter().for_each(|t| self.add(&t.name, codes!(t.partitions))),
            AlterPartitionReassignments(r) => r.responses.iter().for_each(|t| self.add(&t.name, codes!(t.partitions))),
            AlterReplicaLogDirs(r) => {
                r.results.iter().enumerate().for_each(|(index, t)| self.add(index, codes!(t.partitions)))
            }
            ElectLeaders(r) => r.replica_election_results.iter().for_each(|t| {
                self.add(&t.topic, codes!(t.partition_result));
                self.add("", codes!(t.partition_result));
            }),
            AlterConfigs(r) => r.responses.iter().for_each(|result| {
                self.add(format!("{}:{}", result.resource_type, result.resource_name), [result.error_code]);
            }),
            IncrementalAlterConfigs(r) => r.responses.iter().for_each(|result| {
                self.add(format!("{}:{}", result.resource_type, result.resource_name), [result.error_code]);
            }),
            CreateAcls(r) => self.add_numbered(codes!(r.results)),
            DeleteAcls(r) => self.add_numbered(codes!(r.filter_results)),
            AlterClientQuotas(r) => self.add_numbered(codes!(r.entries)),
            AlterUserScramCredentials(r) => {
                r.results.iter().for_each(|result| self.add(&result.user, [result.error_code]))
            }
            DeleteGroups(r) => r.results.iter().for_each(|group| self.add(&group.group_id, [group.error_code])),
            LeaveGroup(r) => self.add("", codes!(r.members)),
            OffsetCommit(r) => self.add("", r.topics.iter().flat_map(|t| codes!(t.partitions))),
            OffsetDelete(r) => self.add("", r.topics.iter().flat_map(|t| codes!(t.partitions))),
            AlterShareGroupOffsets(r) => self.add("", r.responses.iter().flat_map(|t| codes!(t.partitions))),
            DeleteShareGroupOffsets(r) => self.add("", codes!(r.responses)),
            WriteTxnMarkers(r) => r.markers.iter().for_each(|marker| {
                self.add(marker.producer_id, marker.topics.iter().flat_map(|t| codes!(t.partitions)));
            }),
            UpdateFeatures(r) => r.results.iter().for_each(|result| self.add(&result.feature, [result.error_code])),
            _ => {}
        }
    }
}

fn overall_code(response: &ResponseKind) -> Option<i16> {
    use ResponseKind::*;
    Some(match response {
        AlterPartitionReassignments(r) => r.error_code,
        ElectLeaders(r) => r.error_code,
        CreateDelegationToken(r) => r.error_code,
        RenewDelegationToken(r) => r.error_code,
        ExpireDelegationToken(r) => r.error_code,
        // The abort has begun, and the client repeats the request until it is complete.
        InitProducerId(r) if r.error_code == ErrorCode::ConcurrentTransactions.code() => ErrorCode::None.code(),
        InitProducerId(r) => r.error_code,
        LeaveGroup(r) => r.error_code,
        OffsetDelete(r) => r.error_code,
        AlterShareGroupOffsets(r) => r.error_code,
        DeleteShareGroupOffsets(r) => r.error_code,
        UpdateFeatures(r) => r.error_code,
        AddRaftVoter(r) => r.error_code,
        RemoveRaftVoter(r) => r.error_code,
        UnregisterBroker(r) => r.error_code,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use AuditOutcome::*;

    #[test]
    fn a_change_that_may_have_applied_is_not_a_failure() {
        let [ok, invalid, late] =
            [ErrorCode::None, ErrorCode::InvalidRequest, ErrorCode::RequestTimedOut].map(i16::from);
        for (overall, codes, expected) in [
            (Some(ok), vec![], Success),
            (Some(ok), vec![invalid], Failure),
            (Some(invalid), vec![ok], Failure),
            (None, vec![ok, invalid], Partial),
            (None, vec![invalid, late], Unknown),
            (None, vec![ErrorCode::CoordinatorNotAvailable.code()], Unknown),
            (None, vec![], Unknown),
        ] {
            let mut results = Results { overall, ..Default::default() };
            results.add("t", codes);
            assert_eq!(results.outcome("t").0, expected);
        }
    }
}
