//! Limits an explanation of `rookery why` to what its caller may see.
//!
//! The routes for a partition and a group gather their facts as the node, because a partial view
//! would be misread: a transaction whose id is hidden would look like a hanging one. A caller who
//! may not [diagnose the cluster](Caller::may_diagnose) then gets no name of a topic or
//! transactional id that it may not describe, and no text in which a node could quote one.

use super::{Reason, Why};
use crate::Caller;
use crate::transactions::blocking;
use rookery_api::BlockingTransactions;
use rookery_raft::ids::TopicPartition;
use rookery_raft::record::AclOperation::Describe;
use rookery_security::acl::Action;

/// Whether an explanation may name the topic.
pub fn shows_topic(caller: &Caller, topic: &str) -> bool {
    caller.may_diagnose() || caller.may(Action::topic(Describe, topic))
}

/// The transactions that block the partitions. An id that the caller may not describe is empty.
pub async fn blocking_transactions(caller: &Caller, partitions: Vec<TopicPartition>) -> BlockingTransactions {
    let mut found = blocking::in_partitions(caller.kafka(), partitions).await;
    for owner in found.transactions.iter_mut().filter_map(|transaction| transaction.owner.as_mut()) {
        if !caller.may_diagnose() && !caller.may(Action::transactional_id(Describe, &owner.transactional_id)) {
            owner.transactional_id.clear();
        }
    }
    found
}

/// Says that an explanation leaves out `what`, so that `healthy` is not taken to cover it.
pub fn add_omission(why: &mut Why, what: &str) {
    why.context.push(Reason { time: None, event: None, text: format!("not checked with your rights: {what}") });
}
