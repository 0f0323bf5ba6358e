//! The bytes that released nodes send and store. A change here breaks rolling upgrades.
//!
//! Several values are openraft's types, so these tests also guard an upgrade of openraft.

use super::*;
use crate::quorum::codec::{Encode, unseal};
use crate::quorum::types::{
    CommittedLeader, LogEntry, LogIndexId, MembershipConfig, StoredMembershipConfig, VoteValue,
};
use crate::quorum::wire::AppendReply;
use crate::record::FeatureRange;
use openraft::EntryPayload;

// Hex encodings of the values that the functions below return.
const CLUSTER: &str = "000000000000000000000000000000cc";
const NODE: &str = "00000002 000000000000000000000000000000dd";
const ADDRESS: &str = "00000003 683a39";
const ID: &str = "0000000000000007 0000000000000009";
const SEVEN: &str = "0000000000000007";

fn cluster_id() -> ClusterId {
    ClusterId(Uuid::from_u128(0xcc))
}

fn node() -> QuorumNodeId {
    QuorumNodeId { node_id: NodeId(2), directory_id: DirectoryId(Uuid::from_u128(0xdd)) }
}

fn voters() -> BTreeMap<QuorumNodeId, QuorumNode> {
    BTreeMap::from([(node(), QuorumNode { address: "h:9".into() })])
}

fn id() -> LogIndexId {
    LogIndexId { leader_id: CommittedLeader::new(7), index: 9 }
}

fn bytes(hex: &str) -> Bytes {
    let hex = hex.replace(' ', "");
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect()
}

#[test]
fn requests_keep_their_bytes() {
    let (leader, candidate, last) = (VoteValue::new_committed(7, node()), VoteValue::new(7, node()), Some(id()));
    let entries = vec![LogEntry { log_id: id(), payload: EntryPayload::Blank }];
    let requests = [
        (
            Request::Append { vote: leader, previous: last, entries, commit: None },
            format!("01 {SEVEN} {NODE} 01 01 {ID} 00 00000001 {ID} 00"),
        ),
        (
            Request::Vote { vote: candidate, last, transfer: true, pre: false },
            format!("02 {SEVEN} {NODE} 00 01 {ID} 01 00"),
        ),
        (
            Request::Vote { vote: candidate, last: None, transfer: false, pre: true },
            format!("02 {SEVEN} {NODE} 00 00 00 01"),
        ),
        (
            Request::Snapshot { vote: leader, session: 7, offset: 1, total: 2, part: bytes("ab") },
            format!("03 {SEVEN} {NODE} 01 {SEVEN} 0000000000000001 0000000000000002 00000001 ab"),
        ),
        (Request::Transfer { from: leader, to: node(), last }, format!("04 {SEVEN} {NODE} 01 {NODE} 01 {ID}")),
        (Request::Describe, "05".into()),
        (
            Request::Propose(FirstVoters { cluster_id: cluster_id(), voters: voters() }),
            format!("06 {CLUSTER} 00000001 {NODE} {ADDRESS}"),
        ),
        (Request::Fetch { from: 7, wait_ms: 1 }, format!("07 {SEVEN} 0000000000000001")),
        (Request::FetchSnapshot { last, offset: 7 }, format!("08 01 {ID} {SEVEN}")),
        (Request::Features, "09".into()),
    ];
    let sender = QuorumNodeId { node_id: NodeId(3), directory_id: DirectoryId(Uuid::from_u128(0xcc)) };
    let envelope = Envelope { cluster_id: cluster_id(), target: node(), sender };
    for (request, hex) in requests {
        let released = bytes(&format!("01 {CLUSTER} {NODE} 00000003 {CLUSTER} {hex}"));
        assert_eq!(envelope.seal(&request, None), released, "{request:?}");
        let (opened, mut reader) = Envelope::open(released).expect("an envelope");
        assert_eq!((opened, Request::decode(&mut reader)), (envelope, Ok(request)));
    }
}

#[test]
fn replies_keep_their_bytes() {
    let (vote, last) = (VoteValue::new_committed(7, node()), Some(id()));
    let report = Report { id: node(), standing: Standing::Formed(cluster_id()) };
    let replies = [
        (Reply::Append(AppendReply::Success), "01 00".into()),
        (Reply::Append(AppendReply::Partial(last)), format!("01 01 01 {ID}")),
        (Reply::Append(AppendReply::Conflict), "01 02".into()),
        (Reply::Append(AppendReply::HigherVote(vote)), format!("01 03 {SEVEN} {NODE} 01")),
        (Reply::Vote { vote, granted: false, last }, format!("02 {SEVEN} {NODE} 01 00 01 {ID}")),
        (Reply::Snapshot { vote }, format!("03 {SEVEN} {NODE} 01")),
        (Reply::Transfer(Ok(())), "04 01".into()),
        (Reply::Transfer(Err("x".into())), "04 00 00000001 78".into()),
        (
            Reply::Report(report, voters().into_iter().collect()),
            format!("05 {NODE} 03 {CLUSTER} 00000001 {NODE} {ADDRESS}"),
        ),
        (Reply::Proposal(Err(ProposalRefusal::NotIncluded(node()))), format!("06 00 02 {NODE}")),
        (
            Reply::Fetched { entries: vec![(1, bytes("ab"))], end: 7 },
            format!("07 {SEVEN} 00000001 0000000000000001 00000001 ab"),
        ),
        (Reply::SnapshotNeeded, "08".into()),
        (Reply::SnapshotPart { last, total: 7, part: bytes("ab") }, format!("09 01 {ID} {SEVEN} 00000001 ab")),
        (
            Reply::Features(vec![("x".into(), FeatureRange { min: 1, max: 5 })]),
            "0a 00000001 00000001 78 0001 0005".into(),
        ),
        (Reply::Refused(Refused::Cluster(cluster_id())), format!("ff 01 {CLUSTER}")),
        (Reply::Refused(Refused::Identity(node())), format!("ff 02 {NODE}")),
        (Reply::Refused(Refused::NotRunning("x".into())), "ff 03 00000001 78".into()),
        (Reply::Refused(Refused::Unreadable("x".into())), "ff 04 00000001 78".into()),
    ];
    for (reply, hex) in replies {
        let released = bytes(&format!("01 {hex}"));
        assert_eq!(reply.seal(), released, "{reply:?}");
        assert_eq!(Reply::open(released), Ok(reply));
    }
}

#[test]
fn stored_values_keep_their_bytes() {
    fn check<T: Encode + PartialEq + std::fmt::Debug>(value: T, hex: &str) {
        let body = bytes(hex);
        let released = bytes(&format!("01 {:08x} {hex}", crc32c::crc32c(&body)));
        assert_eq!(value.to_sealed(), released, "{value:?}");
        assert_eq!(unseal(&released).and_then(T::from_bytes), Ok(value));
    }
    let membership = MembershipConfig::new(vec![BTreeSet::from([node()])], voters()).expect("valid");
    let members = format!("00000001 00000001 {NODE} 00000001 {NODE} {ADDRESS}");
    let entry = |payload| LogEntry { log_id: id(), payload };
    check(id(), ID);
    check(VoteValue::new_committed(7, node()), &format!("{SEVEN} {NODE} 01"));
    check(entry(EntryPayload::Blank), &format!("{ID} 00"));
    check(entry(EntryPayload::Normal(Decision(bytes("ab")))), &format!("{ID} 01 00000001 ab"));
    check(entry(EntryPayload::Membership(membership.clone())), &format!("{ID} 02 {members}"));
    check(StoredMembershipConfig::new(Some(id()), membership), &format!("01 {ID} {members}"));
}
