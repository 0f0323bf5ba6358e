//! The matrix cases for transactions. They use a wrong producer id, so they change nothing.
//!
//! `matrix.rs` sends each case with and without the ACLs that it needs.

use super::broker::Client;
use super::matrix::Cases;
use super::requests::{self, partition_zero};
use rookery_protocol::messages::*;

const WRITE: &str = "Write TransactionalId x";

pub fn run(m: &mut impl Cases) {
    let producer_id = 999_999;
    m.case(&["Describe TransactionalId x"], |_| ListTransactionsRequest::default());
    m.case(&["Describe TransactionalId x", "Describe Topic t"], |_| DescribeTransactionsRequest {
        transactional_ids: vec!["x".into(), "hidden".into(), "missing".into()],
    });
    m.case(&["Write TransactionalId new"], |_| {
        message!(InitProducerIdRequest { transactional_id: Some("new".into()), transaction_timeout_ms: 60_000 })
    });
    for need in ["IdempotentWrite Cluster", "Write Topic t"] {
        m.variant("idempotent", .., &[need], |_| message!(InitProducerIdRequest { transactional_id: None }));
    }

    // The batch decides whether a write is transactional, not the request (CVE-2018-17196).
    for (label, id, is_transactional) in
        [("in a transaction", Some("x"), true), ("without its id", None, true), ("with an unused id", Some("x"), false)]
    {
        m.variant(label, .., &[WRITE, "Write Topic t"], |c| ProduceRequest {
            transactional_id: id.map(Into::into),
            ..requests::produce(&[c.topic("t")], is_transactional)
        });
    }

    let topics = |c: &Client| {
        c.topics().map(|(name, _)| add_partitions_to_txn::AddPartitionsToTxnTopic { name, partitions: vec![0] })
    };
    for (label, count) in [("", 1), ("with other topics", 3)] {
        m.variant(label, ..4, &[WRITE, "Write Topic t"], |c| {
            message!(AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: "x".into(),
                v3_and_below_producer_id: producer_id,
                v3_and_below_topics: topics(c)[..count].to_vec()
            })
        });
    }
    m.variant("as a broker", 4.., &["ClusterAction Cluster"], |c| {
        let transaction = message!(add_partitions_to_txn::AddPartitionsToTxnTransaction {
            transactional_id: "x".into(),
            producer_id,
            topics: topics(c)[..1].to_vec()
        });
        message!(AddPartitionsToTxnRequest { transactions: vec![transaction] })
    });
    m.case(&[WRITE, "Read Group g"], |_| {
        message!(AddOffsetsToTxnRequest { transactional_id: "x".into(), producer_id, group_id: "g".into() })
    });
    m.case(&[WRITE, "Read Group g", "Read Topic t"], |c| {
        let (name, topic_id) = c.topic("t");
        let topics =
            vec![txn_offset_commit::TxnOffsetCommitRequestTopic { name, topic_id, partitions: partition_zero() }];
        message!(TxnOffsetCommitRequest { transactional_id: "x".into(), producer_id, group_id: "g".into(), topics })
    });
    m.case(&[WRITE], |_| message!(EndTxnRequest { transactional_id: "x".into(), producer_id }));
    for need in ["Alter Cluster", "ClusterAction Cluster"] {
        m.case(&[need], |_| {
            let topics =
                vec![write_txn_markers::WritableTxnMarkerTopic { name: "missing".into(), partition_indexes: vec![0] }];
            WriteTxnMarkersRequest {
                markers: vec![message!(write_txn_markers::WritableTxnMarker { producer_id, topics })],
            }
        });
    }
}
