//! Reports transactions that keep `read_committed` consumers waiting.

use super::{HealthCheck, HealthStatus};
use crate::transactions::explanation::{needs_attention, remedy, summary};
use rookery_api::{BlockingTransactions, Ownership};
use std::collections::BTreeSet;

const NAME: &str = "transactions";

pub fn check(blocking: &BlockingTransactions) -> HealthCheck {
    let problems: Vec<_> = blocking.transactions.iter().filter(|found| needs_attention(found)).collect();
    // The other checks report the leaders that are unavailable.
    let unchecked = match blocking.unchecked_partitions {
        0 => String::new(),
        count => format!("; partitions not checked: {count}"),
    };
    let Some(worst) = problems.first() else {
        return HealthCheck::new(NAME, HealthStatus::Healthy, format!("none is hanging or overdue{unchecked}"));
    };
    let status = if worst.ownership == Ownership::Hanging { HealthStatus::Degraded } else { HealthStatus::AtRisk };
    let others = match problems.len() - 1 {
        0 => String::new(),
        count => format!("; `rookery transaction blocking` lists {count} more"),
    };
    let topics: BTreeSet<&str> = problems.iter().map(|found| found.topic.as_str()).collect();
    HealthCheck::new(NAME, status, format!("{}{others}{unchecked}", summary(worst)))
        .with_repair(remedy(worst))
        .with_topics(&Vec::from_iter(topics))
}
