//! Reads the status of mirrors, without the configs and quotas that the caller may not describe.
//!
//! The rest of a status needs only Describe on the cluster. The responding node applies the ACLs.
//! The problems that a status lists (its *findings*) are redacted but never dropped, so every
//! caller sees the same health.

use crate::{Caller, Problem};
use rookery_api::{MirrorFinding, MirrorStatus};
use rookery_raft::record::AclOperation::{Alter, DescribeConfigs};
use rookery_security::acl::Action;

/// How the controller begins to quote a config that it refuses.
const REFUSED_VALUE: &str = "Invalid value ";
/// A longer subject may have been shortened.
const EXACT_SUBJECT_BYTES_MAX: usize = 512;

pub(super) async fn list(caller: &Caller) -> Result<Vec<MirrorStatus>, Problem> {
    let mirrors = caller.mirrors()?.list().await;
    Ok(mirrors.into_iter().map(|mirror| visible(mirror, &|action| caller.may(action))).collect())
}

pub(super) async fn status(caller: &Caller, name: &str, with_partitions: bool) -> Result<MirrorStatus, Problem> {
    let mirror = caller.mirrors()?.status(name, with_partitions).await?;
    Ok(visible(mirror, &|action| caller.may(action)))
}

fn visible(mut mirror: MirrorStatus, may: &dyn Fn(Action<'_>) -> bool) -> MirrorStatus {
    for finding in &mut mirror.findings {
        restrict(finding, may);
    }
    for topic in &mut mirror.topics {
        for text in topic.error.iter_mut().chain(&mut topic.waiting_for) {
            hide_refused_value(text, || may(Action::topic(DescribeConfigs, &topic.name)));
        }
    }
    mirror
}

fn restrict(finding: &mut MirrorFinding, may: &dyn Fn(Action<'_>) -> bool) {
    let MirrorFinding { kind, subject, message, .. } = finding;
    // An escaped or shortened name would miss its Deny. Alter on the cluster can remove any Deny.
    let is_administrator = || may(Action::cluster(Alter));
    let is_decidable = (subject.len() <= EXACT_SUBJECT_BYTES_MAX && !subject.contains('\\')) || is_administrator();
    match kind.as_str() {
        "config" => {
            // The subject is `a, b and 3 more`.
            let mut topics = subject.split(", ").filter_map(|name| name.split(' ').next());
            if !(is_decidable && topics.all(|topic| may(Action::topic(DescribeConfigs, topic)))) {
                let what = message.split_once('=').map(|(name, _)| format!("{name} is not copied"));
                *message = withheld(what.as_deref().unwrap_or("a config needs attention"), "topic");
            }
        }
        "group" if message.starts_with("cannot copy ") => {
            let is_visible = is_decidable && may(Action::group(DescribeConfigs, subject));
            if !is_visible {
                *message = withheld("cannot copy its configs", "group");
            }
        }
        "quota" if subject != "*" && !may(Action::cluster(DescribeConfigs)) => {
            *subject = "(hidden)".to_owned();
            *message = withheld("is not copied", "cluster");
        }
        _ => hide_refused_value(message, is_administrator),
    }
}

fn hide_refused_value(text: &mut String, is_visible: impl Fn() -> bool) {
    if let Some(at) = text.find(REFUSED_VALUE).filter(|_| !is_visible()) {
        text.replace_range(at.., &withheld("a config is invalid", "topic"));
    }
}

fn withheld(what: &str, resource: &str) -> String {
    format!("{what}; the details need DescribeConfigs on the {resource}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_api::MirrorTopicStatus;
    use rookery_raft::image::config_def::validate;
    use rookery_raft::record::{ConfigResource, ConfigResourceType};

    fn shows_value(mirror: &MirrorStatus) -> bool {
        assert!(format!("{:?}", visible(mirror.clone(), &|_| true)).contains("hush"));
        let shown = visible(mirror.clone(), &|action| action.name.starts_with("open"));
        format!("{shown:?}").contains("hush")
    }

    #[test]
    fn a_finding_needs_the_right_on_everything_that_it_names() {
        for (kind, subject, message, is_shown) in [
            ("config", "open, open2 and 3 more", "a=hush is not copied", true),
            ("config", "open, closed and 3 more", "a=hush is not copied", false),
            ("group", "open", "cannot copy a config: hush", true),
            ("group", "open\\n", "cannot copy a config: hush", false),
            ("group", "closed", "cannot copy its configs: hush", false),
            ("quota", "user=hush", "keeps its local value hush", false),
        ] {
            let finding =
                MirrorFinding { kind: kind.into(), subject: subject.into(), message: message.into(), is_error: true };
            let mirror = MirrorStatus { findings: vec![finding], ..Default::default() };
            assert_eq!(shows_value(&mirror), is_shown, "{subject}");
        }
    }

    #[test]
    fn a_value_that_the_controller_refuses_needs_the_right_on_its_topic() {
        for name in ["open", "closed"] {
            let resource = ConfigResource { kind: ConfigResourceType::Topic, name: name.into() };
            let error = validate(&resource, "retention.ms", "hush").err().map(|error| error.to_string());
            let topic =
                MirrorTopicStatus { name: name.into(), waiting_for: error.clone(), error, ..Default::default() };
            assert_eq!(shows_value(&MirrorStatus { topics: vec![topic], ..Default::default() }), name == "open");
        }
    }
}
