//! The messages between voters and observers: an envelope, requests and replies.
//!
//! *Formation* is how the first voters agree to start a cluster. A *stamp* identifies one
//! controller decision, and with it the whole log before it. Any request can fail with [`Refused`];
//! a [`ProposalRefusal`] is a node's "no" to the proposed first voters.
//!
//! ```text
//! request := version:u8  cluster:16  target:20  sender:20  kind:u8  body  [lineage]
//! reply   := version:u8  kind:u8  body
//! ```
//!
//! The envelope comes first, so that a node can refuse a misdirected request before decoding it.
//! `cluster` is the sender's cluster id, or zero if it has none yet. `target` includes the
//! directory id, so a wiped node never responds under its old identity. Requests that any node with
//! that node id may serve (formation, observers) leave the directory id zero.
//!
//! Only a node whose log has reached `metadata.version` 7 appends its [`Lineage`] (an outline of
//! its log, which reveals a fork after a disk rollback) to Raft requests, or sends `Poll` and
//! `FetchAfter`. The replies `Polled`, `LineageNeeded` and `Forked` respond only to such requests,
//! so an earlier release never receives them.

use super::codec::{DecodeError, Encode, Reader};
use super::formation::{FirstVoters, ProposalRefusal, Report};
use super::lineage::Lineage;
use super::restart_poll::VoterPosition;
use super::types::{LogEntry, LogIndexId, QuorumNode, VoteValue};
use crate::history::Stamp;
use crate::ids::{ClusterId, QuorumNodeId};
use crate::record::FeatureRange;
use bytes::{BufMut, Bytes, BytesMut};

/// The only supported version.
const VERSION: u8 = 1;

/// The addressing of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Envelope {
    /// The sender's cluster, or `ClusterId::NONE`.
    pub(crate) cluster_id: ClusterId,
    /// The receiver. `DirectoryId::NONE` matches any directory of that node.
    pub(crate) target: QuorumNodeId,
    pub(crate) sender: QuorumNodeId,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Request {
    /// Raft's AppendEntries; a heartbeat has no entries.
    Append { vote: VoteValue, previous: Option<LogIndexId>, entries: Vec<LogEntry>, commit: Option<LogIndexId> },
    /// RequestVote or, with `pre`, a pre-vote.
    Vote { vote: VoteValue, last: Option<LogIndexId>, transfer: bool, pre: bool },
    /// A snapshot chunk. `session` identifies the transfer.
    Snapshot { vote: VoteValue, session: u64, offset: u64, total: u64, part: Bytes },
    /// The leader transfers leadership to `to`.
    Transfer { from: VoteValue, to: QuorumNodeId, last: Option<LogIndexId> },
    /// Requests the node's formation state.
    Describe,
    /// Proposes the initial voters.
    Propose(FirstVoters),
    /// An observer fetches committed entries, starting at `from` and waiting up to `wait_ms`.
    Fetch { from: u64, wait_ms: u64 },
    /// An observer fetches a snapshot chunk. `last` identifies the snapshot that it started with.
    FetchSnapshot { last: Option<LogIndexId>, offset: u64 },
    /// Requests the feature levels that the node supports.
    Features,
    /// A restarted voter reports its position and requests the receiver's.
    Poll(VoterPosition, Lineage),
    /// [`Request::Fetch`], served only if the voter's history includes `stamp`, the observer's last
    /// decision.
    FetchAfter { stamp: Stamp, from: u64, wait_ms: u64 },
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Reply {
    Append(AppendReply),
    Vote {
        vote: VoteValue,
        granted: bool,
        last: Option<LogIndexId>,
    },
    /// The chunk is stored. After the last one, the snapshot is installed.
    Snapshot {
        vote: VoteValue,
    },
    Transfer(Result<(), String>),
    /// The node's formation state, and the voters that it knows.
    Report(Report, Vec<(QuorumNodeId, QuorumNode)>),
    Proposal(Result<(), ProposalRefusal>),
    /// Committed entries: log index and records, which are empty for entries of Raft's own.
    Fetched {
        entries: Vec<(u64, Bytes)>,
        end: u64,
    },
    /// The observer must fetch the snapshot instead, or restart its download.
    SnapshotNeeded,
    /// A part of the snapshot that ends at `last` and has `total` bytes.
    SnapshotPart {
        last: Option<LogIndexId>,
        total: u64,
        part: Bytes,
    },
    /// The supported levels, by feature name.
    Features(Vec<(String, FeatureRange)>),
    Polled(VoterPosition, Lineage),
    /// The sent part of the lineage was too short: repeat the request with the whole lineage.
    LineageNeeded,
    /// Refused, because the receiver has another history, which ends at this stamp.
    Forked(Option<Stamp>),
    Refused(Refused),
}

/// The result of AppendEntries.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum AppendReply {
    Success,
    Partial(Option<LogIndexId>),
    Conflict,
    HigherVote(VoteValue),
}

/// Why a node refused a request.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refused {
    /// The request comes from another cluster.
    #[error("it belongs to another cluster: {0}")]
    Cluster(ClusterId),
    /// The request addresses another node id or directory id.
    #[error("the node at this address is {0}")]
    Identity(QuorumNodeId),
    /// The node's Raft has stopped, or is not ready.
    #[error("its quorum is not running: {0}")]
    NotRunning(String),
    /// The request is malformed.
    #[error("it cannot decode the request: {0}")]
    Unreadable(String),
}

impl Envelope {
    /// The bytes of a request, followed by the sender's lineage if there is one.
    pub(crate) fn seal(&self, request: &Request, lineage: Option<&Lineage>) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        self.cluster_id.encode(&mut out);
        self.target.encode(&mut out);
        self.sender.encode(&mut out);
        request.encode(&mut out);
        if let Some(lineage) = lineage {
            lineage.encode(&mut out);
        }
        out.freeze()
    }

    /// The envelope, and what is left to read.
    pub(crate) fn open(bytes: Bytes) -> Result<(Envelope, Reader), DecodeError> {
        let mut reader = Reader::new(bytes);
        check_version(&mut reader)?;
        let cluster_id = ClusterId::decode(&mut reader)?;
        let target = QuorumNodeId::decode(&mut reader)?;
        let sender = QuorumNodeId::decode(&mut reader)?;
        Ok((Envelope { cluster_id, target, sender }, reader))
    }
}

fn check_version(reader: &mut Reader) -> Result<(), DecodeError> {
    match reader.u8("version")? {
        VERSION => Ok(()),
        0 => Err(DecodeError::Invalid { what: "version", value: 0 }),
        found => Err(DecodeError::TooNew { found, supported: VERSION }),
    }
}

impl Reply {
    /// The bytes of a reply.
    pub(crate) fn seal(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        self.encode(&mut out);
        out.freeze()
    }
    /// A reply from its bytes.
    pub(crate) fn open(bytes: Bytes) -> Result<Reply, DecodeError> {
        let mut reader = Reader::new(bytes);
        check_version(&mut reader)?;
        let reply = Reply::decode(&mut reader)?;
        reader.finish()?;
        Ok(reply)
    }
}

impl Encode for Request {
    fn encode(&self, out: &mut BytesMut) {
        match self {
            Request::Append { vote, previous, entries, commit } => {
                out.put_u8(1);
                vote.encode(out);
                previous.encode(out);
                commit.encode(out);
                entries.encode(out);
            }
            Request::Vote { vote, last, transfer, pre } => {
                out.put_u8(2);
                vote.encode(out);
                last.encode(out);
                transfer.encode(out);
                pre.encode(out);
            }
            Request::Snapshot { vote, session, offset, total, part } => {
                out.put_u8(3);
                vote.encode(out);
                out.put_u64(*session);
                out.put_u64(*offset);
                out.put_u64(*total);
                part.encode(out);
            }
            Request::Transfer { from, to, last } => {
                out.put_u8(4);
                from.encode(out);
                to.encode(out);
                last.encode(out);
            }
            Request::Describe => out.put_u8(5),
            Request::Propose(set) => {
                out.put_u8(6);
                set.encode(out);
            }
            Request::Fetch { from, wait_ms } => {
                out.put_u8(7);
                out.put_u64(*from);
                out.put_u64(*wait_ms);
            }
            Request::FetchSnapshot { last, offset } => {
                out.put_u8(8);
                last.encode(out);
                out.put_u64(*offset);
            }
            Request::Features => out.put_u8(9),
            Request::Poll(position, lineage) => {
                out.put_u8(10);
                position.encode(out);
                lineage.encode(out);
            }
            Request::FetchAfter { stamp, from, wait_ms } => {
                out.put_u8(11);
                stamp.encode(out);
                out.put_u64(*from);
                out.put_u64(*wait_ms);
            }
        }
    }

    fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8("request kind")? {
            1 => Request::Append {
                vote: VoteValue::decode(reader)?,
                previous: Option::decode(reader)?,
                commit: Option::decode(reader)?,
                entries: Vec::decode(reader)?,
            },
            2 => Request::Vote {
                vote: VoteValue::decode(reader)?,
                last: Option::decode(reader)?,
                transfer: bool::decode(reader)?,
                pre: bool::decode(reader)?,
            },
            3 => Request::Snapshot {
                vote: VoteValue::decode(reader)?,
                session: reader.u64("session")?,
                offset: reader.u64("offset")?,
                total: reader.u64("total")?,
                part: Bytes::decode(reader)?,
            },
            4 => Request::Transfer {
                from: VoteValue::decode(reader)?,
                to: QuorumNodeId::decode(reader)?,
                last: Option::decode(reader)?,
            },
            5 => Request::Describe,
            6 => Request::Propose(FirstVoters::decode(reader)?),
            7 => Request::Fetch { from: reader.u64("index")?, wait_ms: reader.u64("wait")? },
            8 => Request::FetchSnapshot { last: Option::decode(reader)?, offset: reader.u64("offset")? },
            9 => Request::Features,
            10 => Request::Poll(VoterPosition::decode(reader)?, Lineage::decode(reader)?),
            11 => Request::FetchAfter {
                stamp: Stamp::decode(reader)?,
                from: reader.u64("index")?,
                wait_ms: reader.u64("wait")?,
            },
            value => return Err(DecodeError::Invalid { what: "request kind", value: value.into() }),
        })
    }
}

impl Encode for VoterPosition {
    fn encode(&self, out: &mut BytesMut) {
        self.term.encode(out);
        self.last.encode(out);
        self.is_active.encode(out);
    }
    fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { term: reader.u64("term")?, last: Option::decode(reader)?, is_active: bool::decode(reader)? })
    }
}

impl<T: Encode, E: Encode> Encode for Result<T, E> {
    fn encode(&self, out: &mut BytesMut) {
        self.is_ok().encode(out);
        match self {
            Ok(value) => value.encode(out),
            Err(error) => error.encode(out),
        }
    }
    fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(if bool::decode(reader)? { Ok(T::decode(reader)?) } else { Err(E::decode(reader)?) })
    }
}

impl Encode for () {
    fn encode(&self, _: &mut BytesMut) {}
    fn decode(_: &mut Reader) -> Result<Self, DecodeError> {
        Ok(())
    }
}

impl Encode for ProposalRefusal {
    fn encode(&self, out: &mut BytesMut) {
        match self {
            ProposalRefusal::AlreadyStores(what) => {
                out.put_u8(1);
                what.encode(out);
            }
            ProposalRefusal::NotIncluded(id) => {
                out.put_u8(2);
                id.encode(out);
            }
            ProposalRefusal::DifferentVoters(list) => {
                out.put_u8(3);
                list.encode(out);
            }
        }
    }
    fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8("refusal")? {
            1 => ProposalRefusal::AlreadyStores(String::decode(reader)?),
            2 => ProposalRefusal::NotIncluded(QuorumNodeId::decode(reader)?),
            3 => ProposalRefusal::DifferentVoters(String::decode(reader)?),
            value => return Err(DecodeError::Invalid { what: "refusal", value: value.into() }),
        })
    }
}

impl Encode for Refused {
    fn encode(&self, out: &mut BytesMut) {
        match self {
            Refused::Cluster(id) => {
                out.put_u8(1);
                id.encode(out);
            }
            Refused::Identity(id) => {
                out.put_u8(2);
                id.encode(out);
            }
            Refused::NotRunning(why) => {
                out.put_u8(3);
                why.encode(out);
            }
            Refused::Unreadable(why) => {
                out.put_u8(4);
                why.encode(out);
            }
        }
    }
    fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8("refused")? {
            1 => Refused::Cluster(ClusterId::decode(reader)?),
            2 => Refused::Identity(QuorumNodeId::decode(reader)?),
            3 => Refused::NotRunning(String::decode(reader)?),
            4 => Refused::Unreadable(String::decode(reader)?),
            value => return Err(DecodeError::Invalid { what: "refused", value: value.into() }),
        })
    }
}

impl Encode for AppendReply {
    fn encode(&self, out: &mut BytesMut) {
        match self {
            AppendReply::Success => out.put_u8(0),
            AppendReply::Partial(last) => {
                out.put_u8(1);
                last.encode(out);
            }
            AppendReply::Conflict => out.put_u8(2),
            AppendReply::HigherVote(vote) => {
                out.put_u8(3);
                vote.encode(out);
            }
        }
    }
    fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8("append reply")? {
            0 => AppendReply::Success,
            1 => AppendReply::Partial(Option::decode(reader)?),
            2 => AppendReply::Conflict,
            3 => AppendReply::HigherVote(VoteValue::decode(reader)?),
            value => return Err(DecodeError::Invalid { what: "append reply", value: value.into() }),
        })
    }
}

impl Encode for Reply {
    fn encode(&self, out: &mut BytesMut) {
        match self {
            Reply::Append(reply) => {
                out.put_u8(1);
                reply.encode(out);
            }
            Reply::Vote { vote, granted, last } => {
                out.put_u8(2);
                vote.encode(out);
                granted.encode(out);
                last.encode(out);
            }
            Reply::Snapshot { vote } => {
                out.put_u8(3);
                vote.encode(out);
            }
            Reply::Transfer(result) => {
                out.put_u8(4);
                result.encode(out);
            }
            Reply::Report(report, voters) => {
                out.put_u8(5);
                report.encode(out);
                voters.encode(out);
            }
            Reply::Proposal(result) => {
                out.put_u8(6);
                result.encode(out);
            }
            Reply::Fetched { entries, end } => {
                out.put_u8(7);
                out.put_u64(*end);
                entries.encode(out);
            }
            Reply::SnapshotNeeded => out.put_u8(8),
            Reply::SnapshotPart { last, total, part } => {
                out.put_u8(9);
                last.encode(out);
                out.put_u64(*total);
                part.encode(out);
            }
            Reply::Features(features) => {
                out.put_u8(10);
                features.encode(out);
            }
            Reply::Polled(position, lineage) => {
                out.put_u8(11);
                position.encode(out);
                lineage.encode(out);
            }
            Reply::LineageNeeded => out.put_u8(12),
            Reply::Forked(stamp) => {
                out.put_u8(13);
                stamp.encode(out);
            }
            Reply::Refused(refused) => {
                out.put_u8(255);
                refused.encode(out);
            }
        }
    }

    fn decode(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match reader.u8("reply kind")? {
            1 => Reply::Append(AppendReply::decode(reader)?),
            2 => Reply::Vote {
                vote: VoteValue::decode(reader)?,
                granted: bool::decode(reader)?,
                last: Option::decode(reader)?,
            },
            3 => Reply::Snapshot { vote: VoteValue::decode(reader)? },
            4 => Reply::Transfer(Result::decode(reader)?),
            5 => Reply::Report(Report::decode(reader)?, Vec::decode(reader)?),
            6 => Reply::Proposal(Result::decode(reader)?),
            7 => {
                let end = reader.u64("end")?;
                Reply::Fetched { entries: Vec::decode(reader)?, end }
            }
            8 => Reply::SnapshotNeeded,
            9 => Reply::SnapshotPart {
                last: Option::decode(reader)?,
                total: reader.u64("total")?,
                part: Bytes::decode(reader)?,
            },
            10 => Reply::Features(Vec::decode(reader)?),
            11 => Reply::Polled(VoterPosition::decode(reader)?, Lineage::decode(reader)?),
            12 => Reply::LineageNeeded,
            13 => Reply::Forked(Option::decode(reader)?),
            255 => Reply::Refused(Refused::decode(reader)?),
            value => return Err(DecodeError::Invalid { what: "reply kind", value: value.into() }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_request_of_another_version_is_not_read() {
        let envelope =
            Envelope { cluster_id: ClusterId::NONE, target: QuorumNodeId::default(), sender: QuorumNodeId::default() };
        let mut bytes = envelope.seal(&Request::Describe, None).to_vec();
        assert!(Envelope::open(bytes.clone().into()).is_ok());
        bytes[0] = VERSION + 1;
        assert!(matches!(Envelope::open(bytes.into()), Err(DecodeError::TooNew { .. })));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300), kind in 0u8..15) {
            let mut body = vec![kind];
            body.extend(&bytes);
            let _ = Request::from_bytes(body.clone().into());
            let _ = Reply::from_bytes(body.into());
            if let Ok((_, mut reader)) = Envelope::open(bytes.into()) {
                let _ = Request::decode(&mut reader);
            }
        }
    }
}
