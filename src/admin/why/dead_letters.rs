//! Adds the dead letters that await a *redrive* (a new delivery) to the explanation of a queue (a
//! share group).

use super::{Reason, Why};
use crate::Caller;
use crate::previews::words::counted;
use crate::queues::{dead_letter_topic, pending_dead_letters, shares_dead_letter_topic};
use rookery_raft::shell;

pub async fn explain(caller: &Caller, queue: &str, mut why: Why) -> Why {
    let image = caller.image();
    let Some(topic) = dead_letter_topic(&image, queue).filter(|topic| image.topics.by_name(topic).is_some()) else {
        return why;
    };
    let count = match pending_dead_letters(caller, queue).await {
        Some(0) => return why,
        Some(count) => counted(count, "dead letter"),
        None => {
            let text = "its dead letters are not counted: you may not describe their topic, or it is unavailable";
            why.context.push(Reason { time: None, event: None, text: text.to_owned() });
            return why;
        }
    };
    let found = match shares_dead_letter_topic(&image, queue) {
        true => format!("up to {count} to redrive in {topic}, which other queues share"),
        false => format!("{count} to redrive in {topic}"),
    };
    why.summary = match why.healthy {
        true => format!("failed records: {found}; {}", why.summary.trim_start_matches("healthy: ")),
        false => format!("{}; {found}", why.summary),
    };
    why.healthy = false;
    why.what_to_do.get_or_insert_with(|| {
        format!(
            "`{}` shows them and their causes; after a fix, `{}` delivers them again, or with --skip dismisses them",
            shell::command("rookery queue inspect {} --state dead_lettered", &[&queue]),
            shell::command("rookery queue redrive {}", &[&queue])
        )
    });
    why
}
