//! The error response to a request that is too large for this node's memory.
//!
//! It is built from the request's first bytes. Many responses have no error code of their own, and
//! an empty list of results would look like success. Those list the first entries, each with the
//! error. The code is one that clients do not retry.

use super::ConnectionInfo;
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::stalls::{Kind, Stalls, Work};
use rookery_protocol::codec::{DecodeError, Decoder, SmolStr};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{self, ApiKey, RequestHeader, RequestKind, ResponseKind};
use std::time::{Duration, Instant};

/// The bytes of a request that its refusal is built from.
pub(super) const PREFIX_BYTES: usize = 64 << 10;
/// The most entries of one list that the error response repeats.
const ENTRIES_MAX: usize = 32;
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Reports the refusal of the request that starts with `frame`, and returns its response. An error
/// is the reason to close the connection.
pub(crate) fn refuse(
    stalls: &Stalls,
    connection: &ConnectionInfo,
    mut frame: Bytes,
    cause: &str,
) -> Result<ResponseKind, String> {
    frame.truncate(PREFIX_BYTES);
    let (header, request) = decode_prefix(frame).map_err(|error| format!("{cause}, and it is invalid: {error}"))?;
    let key = request.key();
    let message = report(stalls, connection, key, header.client_id.as_deref(), cause);
    error_response(request, header.api_version, &message).ok_or_else(|| format!("{}: {message}", key.name()))
}

/// Makes a refusal visible to the operator, and returns the message for the client.
pub(super) fn report(
    stalls: &Stalls,
    connection: &ConnectionInfo,
    key: ApiKey,
    client_id: Option<&str>,
    cause: &str,
) -> SmolStr {
    let message = format!("{cause}: send less at once, or raise the broker's memory.budget");
    metrics::counter!("rookery_net_requests_too_large_total", "api" => key.name()).increment(1);
    let work = Work::new(Kind::Client, format!("accept {} requests from {}", key.name(), connection.peer.ip()));
    stalls.failed(work, format_args!("{message} (client id `{}`)", client_id.unwrap_or_default()));
    if is_time_to_log() {
        tracing::warn!(peer = %connection.peer, api = key.name(), client_id, "request refused: {message}");
    }
    message.into()
}

/// Limits the log lines about refused requests.
pub(super) fn is_time_to_log() -> bool {
    static LOGGED_AT: Mutex<Option<Instant>> = Mutex::new(None);
    let mut logged_at = LOGGED_AT.lock();
    let is_due = logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
    if is_due {
        *logged_at = Some(Instant::now());
    }
    is_due
}

fn decode_prefix(prefix: Bytes) -> Result<(RequestHeader, RequestKind), DecodeError> {
    let mut input = Decoder::of_prefix(prefix);
    let (key, header) = RequestHeader::decode(&mut input)?;
    let request = RequestKind::decode(key, header.api_version, &mut input)?;
    Ok((header, request))
}

/// Adds one result for each of the first entries.
fn each<E, R: Default>(entries: impl IntoIterator<Item = E>, results: &mut Vec<R>, fill: impl Fn(E, &mut R)) {
    results.extend(entries.into_iter().take(ENTRIES_MAX).map(|entry| {
        let mut result = R::default();
        fill(entry, &mut result);
        result
    }));
}

/// The response that refuses `request`. `None` for an API that has no handler, and for Produce with
/// acks=0.
fn error_response(request: RequestKind, version: i16, message: &SmolStr) -> Option<ResponseKind> {
    let code = match request.key() {
        ApiKey::Produce => ErrorCode::RecordListTooLarge.code(),
        ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit => ErrorCode::InvalidCommitOffsetSize.code(),
        _ => ErrorCode::InvalidRequest.code(),
    };
    let error = || (code, Some(message.clone()));

    /// A response with an error code of its own, and with the message if the field is named.
    macro_rules! whole {
        ($response:ident $(, $message:ident)?) => {
            messages::$response { error_code: code, $($message: Some(message.clone()),)? ..Default::default() }.into()
        };
    }
    /// A response whose `$list` has a result for each entry.
    macro_rules! listed {
        ($entries:expr => $response:ident.$list:ident, $fill:expr) => {{
            let mut response = messages::$response::default();
            each($entries, &mut response.$list, $fill);
            response.into()
        }};
    }

    use RequestKind as R;
    Some(match request {
        R::AddOffsetsToTxn(_) => whole!(AddOffsetsToTxnResponse),
        R::AddRaftVoter(_) => whole!(AddRaftVoterResponse, error_message),
        R::AlterPartitionReassignments(_) => whole!(AlterPartitionReassignmentsResponse, error_message),
        R::AlterShareGroupOffsets(_) => whole!(AlterShareGroupOffsetsResponse, error_message),
        R::ApiVersions(_) => whole!(ApiVersionsResponse),
        R::ConsumerGroupHeartbeat(_) => whole!(ConsumerGroupHeartbeatResponse, error_message),
        R::CreateDelegationToken(_) => whole!(CreateDelegationTokenResponse),
        R::DeleteShareGroupOffsets(_) => whole!(DeleteShareGroupOffsetsResponse, error_message),
        R::DescribeAcls(_) => whole!(DescribeAclsResponse, error_message),
        R::DescribeClientQuotas(_) => whole!(DescribeClientQuotasResponse, error_message),
        R::DescribeCluster(_) => whole!(DescribeClusterResponse, error_message),
        R::DescribeDelegationToken(_) => whole!(DescribeDelegationTokenResponse),
        R::DescribeQuorum(_) => whole!(DescribeQuorumResponse, error_message),
        R::DescribeUserScramCredentials(_) => whole!(DescribeUserScramCredentialsResponse, error_message),
        R::EndTxn(_) => whole!(EndTxnResponse),
        R::ExpireDelegationToken(_) => whole!(ExpireDelegationTokenResponse),
        R::Heartbeat(_) => whole!(HeartbeatResponse),
        R::InitProducerId(_) => whole!(InitProducerIdResponse),
        R::JoinGroup(_) => {
            let protocol_name = (version < 7).then(SmolStr::default);
            messages::JoinGroupResponse { error_code: code, protocol_name, ..Default::default() }.into()
        }
        R::LeaveGroup(_) => whole!(LeaveGroupResponse),
        R::ListConfigResources(_) => whole!(ListConfigResourcesResponse),
        R::ListGroups(_) => whole!(ListGroupsResponse),
        R::ListPartitionReassignments(_) => whole!(ListPartitionReassignmentsResponse, error_message),
        R::ListTransactions(_) => whole!(ListTransactionsResponse),
        R::OffsetDelete(_) => whole!(OffsetDeleteResponse),
        R::RemoveRaftVoter(_) => whole!(RemoveRaftVoterResponse, error_message),
        R::RenewDelegationToken(_) => whole!(RenewDelegationTokenResponse),
        R::SaslAuthenticate(_) => whole!(SaslAuthenticateResponse, error_message),
        R::SaslHandshake(_) => whole!(SaslHandshakeResponse),
        R::ShareAcknowledge(_) => whole!(ShareAcknowledgeResponse, error_message),
        R::ShareFetch(_) => whole!(ShareFetchResponse, error_message),
        R::ShareGroupHeartbeat(_) => whole!(ShareGroupHeartbeatResponse, error_message),
        R::StreamsGroupHeartbeat(_) => whole!(StreamsGroupHeartbeatResponse, error_message),
        R::SyncGroup(_) => whole!(SyncGroupResponse),
        R::UnregisterBroker(_) => whole!(UnregisterBrokerResponse, error_message),
        R::UpdateFeatures(_) => whole!(UpdateFeaturesResponse, error_message),

        R::AddPartitionsToTxn(_) if version >= 4 => whole!(AddPartitionsToTxnResponse),
        R::AddPartitionsToTxn(r) => {
            listed!(r.v3_and_below_topics => AddPartitionsToTxnResponse.results_by_topic_v3_and_below, |from, to| {
                to.name = from.name;
                each(from.partitions, &mut to.results_by_partition, |index, to| {
                    (to.partition_index, to.partition_error_code) = (index, code);
                });
            })
        }
        R::AlterClientQuotas(r) => listed!(r.entries => AlterClientQuotasResponse.entries, |from, to| {
            to.entity = from.entity;
            (to.error_code, to.error_message) = error();
        }),
        R::AlterConfigs(r) => listed!(r.resources => AlterConfigsResponse.responses, |from, to| {
            (to.resource_type, to.resource_name) = (from.resource_type, from.resource_name);
            (to.error_code, to.error_message) = error();
        }),
        R::AlterReplicaLogDirs(r) => {
            listed!(r.dirs.into_iter().flat_map(|dir| dir.topics) => AlterReplicaLogDirsResponse.results, |from, to| {
                to.topic_name = from.name;
                each(from.partitions, &mut to.partitions, |index, to| {
                    (to.partition_index, to.error_code) = (index, code);
                });
            })
        }
        R::AlterUserScramCredentials(r) => {
            let deleted = r.deletions.into_iter().map(|deletion| deletion.name);
            let users = deleted.chain(r.upsertions.into_iter().map(|upsertion| upsertion.name));
            listed!(users => AlterUserScramCredentialsResponse.results, |user, to| {
                to.user = user;
                (to.error_code, to.error_message) = error();
            })
        }
        R::ConsumerGroupDescribe(r) => listed!(r.group_ids => ConsumerGroupDescribeResponse.groups, |id, to| {
            to.group_id = id;
            (to.error_code, to.error_message) = error();
        }),
        R::CreateAcls(r) => listed!(r.creations => CreateAclsResponse.results, |_, to| {
            (to.error_code, to.error_message) = error();
        }),
        R::CreatePartitions(r) => listed!(r.topics => CreatePartitionsResponse.results, |from, to| {
            to.name = from.name;
            (to.error_code, to.error_message) = error();
        }),
        R::CreateTopics(r) => listed!(r.topics => CreateTopicsResponse.topics, |from, to| {
            to.name = from.name;
            (to.error_code, to.error_message) = error();
        }),
        R::DeleteAcls(r) => listed!(r.filters => DeleteAclsResponse.filter_results, |_, to| {
            (to.error_code, to.error_message) = error();
        }),
        R::DeleteGroups(r) => listed!(r.groups_names => DeleteGroupsResponse.results, |id, to| {
            to.group_id = id;
            (to.error_code, to.error_message) = error();
        }),
        R::DeleteRecords(r) => listed!(r.topics => DeleteRecordsResponse.topics, |from, to| {
            to.name = from.name;
            each(from.partitions, &mut to.partitions, |from, to| {
                (to.partition_index, to.low_watermark, to.error_code) = (from.partition_index, -1, code);
            });
        }),
        R::DeleteTopics(r) => {
            let named = r.topic_names.into_iter().map(|name| (Some(name), Default::default()));
            let topics = named.chain(r.topics.into_iter().map(|topic| (topic.name, topic.topic_id)));
            listed!(topics => DeleteTopicsResponse.responses, |topic, to| {
                (to.name, to.topic_id) = topic;
                (to.error_code, to.error_message) = error();
            })
        }
        R::DescribeConfigs(r) => listed!(r.resources => DescribeConfigsResponse.results, |from, to| {
            (to.resource_type, to.resource_name) = (from.resource_type, from.resource_name);
            (to.error_code, to.error_message) = error();
        }),
        R::DescribeGroups(r) => listed!(r.groups => DescribeGroupsResponse.groups, |id, to| {
            (to.group_id, to.error_code) = (id, code);
            to.error_message = (version >= 6).then(|| message.clone());
        }),
        R::DescribeLogDirs(_) if version >= 3 => whole!(DescribeLogDirsResponse),
        R::DescribeLogDirs(_) => listed!([code] => DescribeLogDirsResponse.results, |code, to| to.error_code = code),
        R::DescribeProducers(r) => listed!(r.topics => DescribeProducersResponse.topics, |from, to| {
            to.name = from.name;
            each(from.partition_indexes, &mut to.partitions, |index, to| {
                (to.partition_index, to.error_code) = (index, code);
            });
        }),
        R::DescribeShareGroupOffsets(r) => listed!(r.groups => DescribeShareGroupOffsetsResponse.groups, |from, to| {
            to.group_id = from.group_id;
            (to.error_code, to.error_message) = error();
        }),
        R::DescribeTopicPartitions(r) => listed!(r.topics => DescribeTopicPartitionsResponse.topics, |from, to| {
            (to.name, to.error_code) = (Some(from.name), code);
        }),
        R::DescribeTransactions(r) => {
            listed!(r.transactional_ids => DescribeTransactionsResponse.transaction_states, |id, to| {
                (to.transactional_id, to.error_code) = (id, code);
            })
        }
        R::ElectLeaders(_) if version >= 1 => whole!(ElectLeadersResponse),
        R::ElectLeaders(r) => {
            let topics = r.topic_partitions.unwrap_or_default();
            listed!(topics => ElectLeadersResponse.replica_election_results, |from, to| {
                to.topic = from.topic;
                each(from.partitions, &mut to.partition_result, |index, to| {
                    (to.partition_id, to.error_code) = (index, code);
                });
            })
        }
        // Consumers retry a fetch after a top-level error, but report a partition's error.
        R::Fetch(r) if r.topics.is_empty() && version >= 7 => whole!(FetchResponse),
        R::Fetch(r) => listed!(r.topics => FetchResponse.responses, |from, to| {
            (to.topic, to.topic_id) = (from.topic, from.topic_id);
            each(from.partitions, &mut to.partitions, |from, to| {
                (to.partition_index, to.high_watermark, to.error_code) = (from.partition, -1, code);
                to.records = Some(Default::default());
            });
        }),
        R::FindCoordinator(_) if version <= 3 => whole!(FindCoordinatorResponse, error_message),
        R::FindCoordinator(r) => listed!(r.coordinator_keys => FindCoordinatorResponse.coordinators, |key, to| {
            (to.key, to.node_id, to.port) = (key, -1, -1);
            (to.error_code, to.error_message) = error();
        }),
        R::IncrementalAlterConfigs(r) => listed!(r.resources => IncrementalAlterConfigsResponse.responses, |from, to| {
            (to.resource_type, to.resource_name) = (from.resource_type, from.resource_name);
            (to.error_code, to.error_message) = error();
        }),
        R::ListOffsets(r) => listed!(r.topics => ListOffsetsResponse.topics, |from, to| {
            to.name = from.name;
            each(from.partitions, &mut to.partitions, |from, to| {
                (to.partition_index, to.error_code) = (from.partition_index, code);
            });
        }),
        R::Metadata(r) => {
            let mut response = messages::MetadataResponse { error_code: code, ..Default::default() };
            each(r.topics.unwrap_or_default(), &mut response.topics, |from, to| {
                (to.name, to.topic_id, to.error_code) = (Some(from.name.unwrap_or_default()), from.topic_id, code);
            });
            response.into()
        }
        R::OffsetCommit(r) => listed!(r.topics => OffsetCommitResponse.topics, |from, to| {
            (to.name, to.topic_id) = (from.name, from.topic_id);
            each(from.partitions, &mut to.partitions, |from, to| {
                (to.partition_index, to.error_code) = (from.partition_index, code);
            });
        }),
        R::OffsetFetch(r) if version >= 8 => listed!(r.groups => OffsetFetchResponse.groups, |from, to| {
            (to.group_id, to.error_code) = (from.group_id, code);
        }),
        R::OffsetFetch(_) if version >= 2 => whole!(OffsetFetchResponse),
        R::OffsetFetch(r) => listed!(r.topics.unwrap_or_default() => OffsetFetchResponse.topics, |from, to| {
            to.name = from.name;
            each(from.partition_indexes, &mut to.partitions, |index, to| {
                (to.partition_index, to.committed_offset, to.error_code) = (index, -1, code);
            });
        }),
        R::OffsetForLeaderEpoch(r) => listed!(r.topics => OffsetForLeaderEpochResponse.topics, |from, to| {
            to.topic = from.topic;
            each(from.partitions, &mut to.partitions, |from, to| (to.partition, to.error_code) = (from.partition, code));
        }),
        // A producer with acks=0 reads no response.
        R::Produce(r) if r.acks == 0 => return None,
        R::Produce(r) => listed!(r.topic_data => ProduceResponse.responses, |from, to| {
            (to.name, to.topic_id) = (from.name, from.topic_id);
            each(from.partition_data, &mut to.partition_responses, |from, to| {
                (to.index, to.base_offset, to.error_code) = (from.index, -1, code);
            });
        }),
        R::ShareGroupDescribe(r) => listed!(r.group_ids => ShareGroupDescribeResponse.groups, |id, to| {
            to.group_id = id;
            (to.error_code, to.error_message) = error();
        }),
        R::StreamsGroupDescribe(r) => listed!(r.group_ids => StreamsGroupDescribeResponse.groups, |id, to| {
            to.group_id = id;
            (to.error_code, to.error_message) = error();
        }),
        R::TxnOffsetCommit(r) => listed!(r.topics => TxnOffsetCommitResponse.topics, |from, to| {
            (to.name, to.topic_id) = (from.name, from.topic_id);
            each(from.partitions, &mut to.partitions, |from, to| {
                (to.partition_index, to.error_code) = (from.partition_index, code);
            });
        }),
        R::WriteTxnMarkers(r) => listed!(r.markers => WriteTxnMarkersResponse.markers, |from, to| {
            to.producer_id = from.producer_id;
            each(from.topics, &mut to.topics, |from, to| {
                to.name = from.name;
                each(from.partition_indexes, &mut to.partitions, |index, to| {
                    (to.partition_index, to.error_code) = (index, code);
                });
            });
        }),

        R::DeleteShareGroupState(_)
        | R::GetTelemetrySubscriptions(_)
        | R::InitializeShareGroupState(_)
        | R::PushTelemetry(_)
        | R::ReadShareGroupState(_)
        | R::ReadShareGroupStateSummary(_)
        | R::StreamsGroupTopologyDescriptionUpdate(_)
        | R::UnregisterController(_)
        | R::WriteShareGroupState(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::encode_response;
    use rookery_protocol::codec::Encoder;
    use rookery_protocol::messages::sample::Dice;
    use rookery_protocol::versions;

    #[test]
    fn a_refused_join_has_a_null_protocol_from_version_7() {
        for (version, expected) in [(6, Some("")), (7, None)] {
            let response = error_response(messages::JoinGroupRequest::default().into(), version, &"why".into());
            let Some(ResponseKind::JoinGroup(response)) = response else { panic!("{response:?}") };
            assert_eq!(response.protocol_name.as_deref(), expected);
        }
    }

    #[test]
    fn every_api_and_version_has_a_refusal_that_shows_an_error() {
        let dice = &mut Dice(1);
        for &key in ApiKey::ALL {
            for version in key.versions().filter(|version| versions::accepts(key, *version)) {
                let mut shown = 0;
                for _ in 0..20 {
                    let mut out = Encoder::new();
                    let header = RequestHeader { api_key: key as i16, api_version: version, ..Default::default() };
                    header.encode(&mut out).unwrap();
                    let header_bytes = out.len();
                    RequestKind::sample(key, dice, version).encode(version, &mut out).unwrap();
                    let frame = out.into_bytes();
                    for length in [frame.len(), header_bytes + dice.below(frame.len() - header_bytes + 1)] {
                        let (_, request) = decode_prefix(frame.slice(..length)).unwrap();
                        let is_silent = matches!(&request, RequestKind::Produce(produce) if produce.acks == 0);
                        let response = error_response(request, version, &"why".into());
                        assert_eq!(response.is_none(), is_silent, "{key:?} {version}");
                        let Some(response) = response else { continue };
                        let sent = encode_response(&response, version, 0).unwrap().into_bytes();
                        let mut input = Decoder::new(sent.slice(4..));
                        messages::ResponseHeader::decode(key, version, &mut input).unwrap();
                        let text = format!("{:?}", ResponseKind::decode(key, version, &mut input).unwrap());
                        shown += text.matches("error_code: ").count() - text.matches("error_code: 0").count();
                    }
                }
                assert!(shown > 0, "{key:?} {version}");
            }
        }
    }
}
