//! Describes a blocking transaction to an operator: its owner, and how to end it.

use rookery_api::{BlockingTransaction, BlockingTransactions, Ownership, Reason, Transaction, Why};
use rookery_base::text::escape;
use rookery_raft::shell;

/// The age from which a transaction is a problem: the producers' default `transaction.timeout.ms`.
const OVERDUE_MS: i64 = 60_000;
/// The number of transactions that `why` lists.
const LISTED_MAX: usize = 10;

/// Whether the transaction is overdue, or no available coordinator will end it.
pub fn needs_attention(found: &BlockingTransaction) -> bool {
    found.age_ms().is_none_or(|age| age >= OVERDUE_MS)
}

/// Whether `why/disclosure.rs` has removed the id. No producer can have an empty one.
fn is_hidden(owner: &Transaction) -> bool {
    owner.transactional_id.is_empty()
}

pub fn summary(found: &BlockingTransaction) -> String {
    let BlockingTransaction { topic, partition, first_offset, unstable_records, producer_id, .. } = found;
    let owner = match found.owner.as_ref().filter(|owner| !is_hidden(owner)) {
        Some(owner) => format!("`{}` (producer id {producer_id})", escape(&owner.transactional_id)),
        None => format!("producer id {producer_id}"),
    };
    let condition = match (found.ownership, found.age_ms()) {
        (Ownership::Hanging, _) => "is hanging".to_owned(),
        (_, Some(age)) => format!("has been open for {} s", age / 1000),
        (_, None) => "is open".to_owned(),
    };
    format!(
        "a transaction of {owner} {condition} and stops read_committed consumers of {topic}-{partition} at offset \
         {first_offset}, {unstable_records} before the end"
    )
}

pub fn remedy(found: &BlockingTransaction) -> String {
    match (found.ownership, &found.owner) {
        (Ownership::Hanging, _) => format!(
            "no coordinator will end it; `{}` discards its records in this partition, even if it committed in others",
            shell::command(
                "rookery transaction abort-hanging {} {} {}",
                &[&found.topic, &found.partition, &found.first_offset]
            )
        ),
        (Ownership::Owned, Some(owner)) if owner.is_ongoing() && is_hidden(owner) => {
            format!("wait for its producer or its timeout of {} s", owner.timeout_ms / 1000)
        }
        (Ownership::Owned, Some(owner)) if owner.is_ongoing() => format!(
            "wait for its producer or its timeout of {} s, or run `{}`, which fences the producer",
            owner.timeout_ms / 1000,
            shell::command("rookery transaction abort {}", &[&owner.transactional_id])
        ),
        (Ownership::Owned, Some(owner)) => format!(
            "it is in state {}, and ends when broker {} can write its marker to this partition",
            owner.state, owner.coordinator
        ),
        _ => "a transaction coordinator is unavailable: restore the leaders of __transaction_state".to_owned(),
    }
}

/// Adds the transactions to the explanation of a partition, or of a group that reads them.
pub fn explain(blocking: &BlockingTransactions, mut why: Why) -> Why {
    let listed = blocking.transactions.iter().take(LISTED_MAX);
    why.because.extend(listed.map(|found| Reason { time: None, event: None, text: summary(found) }));
    let problem = blocking.transactions.iter().find(|found| needs_attention(found));
    if let Some(problem) = problem {
        why.healthy = false;
        why.summary = format!("{}; {}", why.summary.trim_start_matches("healthy: "), summary(problem));
    }
    if let Some(first) = problem.or(blocking.transactions.first()) {
        why.waiting_for.get_or_insert_with(|| "the transaction to end".to_owned());
        why.what_to_do.get_or_insert_with(|| remedy(first));
    }
    why
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owned(id: &str, age_ms: i64) -> BlockingTransaction {
        let owner = Transaction {
            transactional_id: id.into(),
            state: "Ongoing".into(),
            age_ms: Some(age_ms),
            ..Default::default()
        };
        BlockingTransaction { ownership: Ownership::Owned, owner: Some(owner), ..Default::default() }
    }

    #[test]
    fn only_a_recent_owned_transaction_is_normal() {
        assert!(!needs_attention(&owned("a", OVERDUE_MS - 1)));
        assert!(needs_attention(&owned("a", OVERDUE_MS)));
        assert!(needs_attention(&BlockingTransaction { ownership: Ownership::Hanging, ..owned("a", 0) }));
    }

    #[test]
    fn a_suggested_command_never_contains_shell_syntax_from_a_client() {
        assert!(remedy(&owned("app-1", 0)).contains("`rookery transaction abort app-1`"));
        assert!(remedy(&owned("a; reboot", 0)).contains("`rookery transaction abort 'a; reboot'`"));
    }
}
