//! What the abort of a transaction would lose.

use super::{check_hanging, check_open, find, find_blocking};
use crate::health::list;
use crate::previews::words::counted;
use crate::{Caller, Problem, named};
use rookery_api::{ChangePreview, ProposedOffset};
use rookery_raft::ids::TopicPartition;
use rookery_raft::record::AclOperation::Write;
use rookery_security::acl::Action;

pub(crate) async fn preview_abort(caller: &Caller, id: &str) -> Result<ChangePreview, Problem> {
    caller.authorize(Action::transactional_id(Write, id))?;
    let transaction = find(caller, id).await?;
    // The coordinator leaves out the topics that the caller may not describe.
    let known = match transaction.partitions.values().map(Vec::len).sum::<usize>() {
        0 => String::new(),
        count => {
            let topics = list(&Vec::from_iter(transaction.partitions.keys()));
            format!(", among them those in {} of {topics}", counted(count, "partition"))
        }
    };
    Ok(ChangePreview {
        losses: vec![format!("all records of the transaction are discarded{known}")],
        warnings: vec!["the producer is fenced and must restart".to_owned()],
        details: vec!["if it has begun another transaction meanwhile, that one is aborted".to_owned()],
        obstacles: Vec::from_iter(check_open(&transaction).err().map(|problem| problem.detail)),
        ..Default::default()
    })
}

/// The request must be authorized already: `node` acts with the rights of this node.
pub(crate) async fn preview_hanging_abort(
    node: &Caller,
    topic: &str,
    first: ProposedOffset,
) -> Result<ChangePreview, Problem> {
    let ProposedOffset { partition, offset } = first;
    named::partition(named::topic(&node.image(), topic)?, partition)?;
    let id = TopicPartition { topic: topic.into(), partition };
    let blocking = find_blocking(node, &id, offset).await?;
    let loss = format!(
        "the records of producer {} from offset {offset} on are discarded in {id}, even if it committed in other \
         partitions",
        blocking.producer_id
    );
    let mut preview = ChangePreview { losses: vec![loss], ..Default::default() };
    match check_hanging(&blocking) {
        Ok(()) => preview.details.push("no coordinator will end this transaction".to_owned()),
        Err(problem) => preview.obstacles.push(problem.detail),
    }
    Ok(preview)
}
