//! Reports the problems of tiered storage, without a request to the bucket. `why` shows them too.
//!
//! A *restore point* is a state in the bucket from which the cluster can be restored. The *claim*
//! is the metadata's record that this cluster uses the bucket.
//!
//! They are `at risk`, so the bucket never holds up a rolling restart. Only a leader or coordinator
//! that serves nothing is `unavailable`. A cluster that only reads the bucket (a *rehearsal* of a
//! restore), or has released it, has no uploads to miss.

use super::list;
use crate::Caller;
use rookery_api::HealthStatus::{AtRisk, Healthy, Unavailable};
use rookery_api::{
    BucketState, HealthCheck, RestorePointStatus, TieringNode, TieringProblems, TieringStatus, rfc3339,
    rounded_duration,
};
use rookery_base::text::escape;
use rookery_raft::image::MetadataImage;
use rookery_raft::shell;
use rookery_raft::tiering::BucketClaim;
use std::collections::BTreeSet;

const NAME: &str = "tiering";
/// The upload intervals after which uploads or a restore point are overdue. A restore point starts
/// every interval, and may wait another one for uploads.
const OVERDUE_INTERVALS: u64 = 3;
const OVERDUE_MS_MIN: u64 = 30_000;
const QUOTED_MAX: usize = 3;

const SETTINGS_REMEDY: &str = "run every node with the same remote.storage settings";
const PROBE_REMEDY: &str = "fix the cause; `rookery doctor` probes the bucket";
const ACCESS_FAULTS: [(BucketState, &str); 4] = [
    (BucketState::Denied, "correct the credentials or the bucket's policy"),
    (BucketState::Foreign, "check remote.storage.url; only if the owner is gone, run `rookery tiering take-over`"),
    (BucketState::Unavailable, PROBE_REMEDY),
    (BucketState::Unknown, SETTINGS_REMEDY),
];

/// `None` in a cluster without a bucket.
pub async fn check(caller: &Caller) -> Option<HealthCheck> {
    let image = caller.image();
    let Ok(tiering) = caller.tiering() else { return missing_bucket(&image) };
    let status = tiering.status(None).await.ok()?;
    let problems = findings(&status, image.bucket_claim());
    Some(combine(&problems).unwrap_or_else(|| HealthCheck::new(NAME, Healthy, figures(&status).join("; "))))
}

/// The finding of a node that has no bucket.
pub fn missing_bucket(image: &MetadataImage) -> Option<HealthCheck> {
    let found = "the cluster has claimed a bucket, but this node has no remote.storage.url";
    image.bucket_claim().map(|_| risk(found, SETTINGS_REMEDY))
}

/// One check with the remedy of the first finding, which tends to cause the others.
pub fn combine(findings: &[HealthCheck]) -> Option<HealthCheck> {
    let status = findings.iter().map(|finding| finding.status).max()?;
    let mut found: Vec<_> = findings.iter().take(QUOTED_MAX).map(|finding| finding.found.as_str()).collect();
    found.extend((findings.len() > QUOTED_MAX).then_some("`rookery why tiering` lists more"));
    let topics: BTreeSet<_> = findings.iter().flat_map(|finding| &finding.topics).map(String::as_str).collect();
    let check = HealthCheck::new(NAME, status, found.join("; ")).with_topics(&Vec::from_iter(topics));
    Some(HealthCheck { repair: findings.first()?.repair.clone(), ..check })
}

/// Each problem with its remedy, causes before their effects.
pub fn findings(status: &TieringStatus, claim: Option<&BucketClaim>) -> Vec<HealthCheck> {
    let mut all: Vec<_> =
        ACCESS_FAULTS.into_iter().filter_map(|(state, remedy)| access(status, state, remedy)).collect();
    let Some(claim) = claim else {
        // After a release, the nodes drop their settings one by one.
        return if read_only_cause(status).is_some() { Vec::new() } else { all };
    };
    let wait = "wait for the download from the bucket; if an object is lost, put it back or restore again \
                with --at or --allow-damage; \
                the topic configs remote.storage.enable=false remote.log.delete.on.disable=true \
                local.retention.bytes=0 end the wait, but discard every record of the whole topic that is not on a disk";
    let rebuilding = of_partitions(status, |node| &node.rebuilding, "leaders that are rebuilding", wait);
    all.extend(rebuilding.map(|finding| HealthCheck { status: Unavailable, ..finding }));
    if claim.pending_groups.is_some() {
        let cause = status.points.as_ref().and_then(|points| points.error.as_deref());
        let found = cause.unwrap_or("the restored groups are still loading");
        let remedy = "start all brokers, with the bucket and its remote.storage.restore.key; if the restore point \
                      is lost, put it back or restore again";
        all.push(HealthCheck { status: Unavailable, ..risk(found, remedy) });
    }
    let remedy = "local retention waits, and a leader with all the records uploads a missing object again; \
                  otherwise make a broker that keeps them the leader, put the object back from a version or copy \
                  of the bucket, or delete the records up to its end";
    all.extend(of_partitions(status, |node| &node.damaged, "missing or damaged objects", remedy));
    if claim.rehearsal {
        return all;
    }
    let overdue_ms = status.upload_interval_ms.saturating_mul(OVERDUE_INTERVALS).max(OVERDUE_MS_MIN);
    all.extend(uploads(status, overdue_ms));
    all.extend(restore_keys(status));
    if let Some(points) = status.points.as_ref().filter(|_| claim.pending_groups.is_none()) {
        all.extend(restore_points(points, overdue_ms));
    }
    if let Some(error) = status.sweep.as_ref().and_then(|sweep| sweep.error.as_ref()) {
        let remedy = "fix the cause, or the bucket keeps growing; the credentials must allow listing and deletion";
        all.push(risk(&format!("cannot delete expired objects: {error}"), remedy));
    }
    all
}

fn risk(found: &str, remedy: &str) -> HealthCheck {
    HealthCheck::new(NAME, AtRisk, escape(found)).with_repair(remedy)
}

fn access(status: &TieringStatus, state: BucketState, remedy: &str) -> Option<HealthCheck> {
    let nodes: Vec<_> = status.nodes.iter().filter(|node| node.access.state == state).collect();
    let cause = nodes.first()?.access.cause.as_deref().unwrap_or("the cause is unknown");
    let ids: Vec<_> = nodes.iter().map(|node| node.node_id).collect();
    let noun = if ids.len() == 1 { "node" } else { "nodes" };
    let verb = if state == BucketState::Unknown { "did not report on" } else { "cannot use" };
    Some(risk(&format!("{noun} {} {verb} the bucket: {cause}", list(&ids)), remedy))
}

fn of_partitions(
    status: &TieringStatus,
    select: fn(&TieringNode) -> &TieringProblems,
    what: &str,
    remedy: &str,
) -> Option<HealthCheck> {
    let count: u64 = status.nodes.iter().map(|node| select(node).count).sum();
    let examples: Vec<_> = status.nodes.iter().flat_map(|node| &select(node).examples).collect();
    let example = examples.iter().min_by_key(|example| example.cause.is_none())?;
    let cause = example.cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default();
    let topics: Vec<_> = examples.iter().map(|example| example.topic.as_str()).collect();
    let found = format!("{what}: {count} ({}-{}{cause})", example.topic, example.partition);
    Some(risk(&found, remedy).with_topics(&topics))
}

fn uploads(status: &TieringStatus, overdue_ms: u64) -> Vec<HealthCheck> {
    let mut all = Vec::new();
    all.extend(of_partitions(status, |node| &node.failed_uploads, "failing uploads", PROBE_REMEDY));
    if status.usage.lag_ms > overdue_ms {
        let late = status.topics.iter().filter(|topic| topic.usage.lag_ms > overdue_ms);
        let topics: Vec<_> = late.map(|topic| topic.name.as_str()).collect();
        let found = format!("uploads are {} and {} behind", age(status.usage.lag_ms), size(status.usage.lag_bytes));
        let remedy = "check the bandwidth to the bucket, and the disks: local retention keeps what is not uploaded";
        all.push(risk(&found, remedy).with_topics(&topics));
    }
    let remedy = "compaction resumes with the uploads; check the topic's remote.log.copy.disable";
    all.extend(of_partitions(status, |node| &node.paused_compaction, "paused compactions", remedy));
    all
}

fn restore_keys(status: &TieringStatus) -> Option<HealthCheck> {
    let keys = status.nodes.iter().filter_map(|node| Some((node.node_id, node.restore_key_fingerprint.as_deref()?)));
    let distinct: BTreeSet<&str> = keys.clone().map(|(_, key)| key).collect();
    let nodes: Vec<_> = keys.map(|(node, key)| format!("node {node}: {key}")).collect();
    let found = format!("the controllers have different restore keys ({})", nodes.join(", "));
    let remedy = "give all of them the same remote.storage.restore.key, and run `rookery tiering flush`; list the \
                  other keys after it until their restore points have expired";
    (distinct.len() > 1).then(|| risk(&found, remedy))
}

fn restore_points(points: &RestorePointStatus, overdue_ms: u64) -> Vec<HealthCheck> {
    let mut all = Vec::new();
    if let Some(error) = &points.error {
        all.push(risk(&format!("cannot publish a restore point: {error}"), PROBE_REMEDY));
    }
    if let Some(age_ms) = points.age_ms.filter(|age_ms| *age_ms > overdue_ms) {
        let remedy = "`rookery tiering flush` publishes one, or shows the cause";
        all.push(risk(&format!("the newest restore point is {} old", age(age_ms)), remedy));
    }
    if let Some(time) = points.abandoned.as_ref().map(|point| rfc3339(point.time_ms)) {
        let found = format!("restore points up to {time} are newer than the metadata, which was rolled back");
        let restore = shell::command("rookery restore --topic NAME --as COPY --at {}", &[&time]);
        let remedy = format!(
            "copy lost records with `{restore}` before remote.storage.restore.retention.ms deletes them and \
             ends this finding"
        );
        all.push(risk(&found, &remedy));
    }
    let incomplete = points.newest.as_ref().and_then(|point| point.incomplete).unwrap_or(0);
    // An operator has chosen the upload delay of these partitions, so they are not late.
    let deferred = points.newest.as_ref().and_then(|point| point.deferred).unwrap_or(0);
    let late = incomplete.saturating_sub(deferred);
    for (count, what) in [(late, "incomplete partitions"), (points.stale_coordinators, "stale coordinators")] {
        if count > 0 {
            let remedy = "run `rookery tiering flush` once every partition has a leader and uploads have caught up";
            all.push(risk(&format!("{what} in the newest restore point: {count}"), remedy));
        }
    }
    all
}

fn read_only_cause(status: &TieringStatus) -> Option<&str> {
    status.nodes.iter().find(|node| node.access.state == BucketState::ReadOnly)?.access.cause.as_deref()
}

/// Upload lag, the age of the restore point, sizes and requests.
pub fn figures(status: &TieringStatus) -> Vec<String> {
    let usage = status.usage;
    let point = match (read_only_cause(status), status.points.as_ref().and_then(|points| points.age_ms)) {
        (Some(cause), _) => format!("read-only, because {cause}"),
        (None, Some(age_ms)) => format!("restore point {} old", age(age_ms)),
        (None, None) => "no restore point is known".to_owned(),
    };
    let requests: u64 = status.nodes.iter().map(|node| node.requests.total).sum();
    let failed: u64 = status.nodes.iter().map(|node| node.requests.failed).sum();
    vec![
        point,
        format!("upload lag {}, {}", age(usage.lag_ms), size(usage.lag_bytes)),
        format!("{} in the bucket, {} local", size(usage.remote_bytes), size(usage.local_bytes)),
        format!("requests to the bucket: {requests} ({failed} failed)"),
    ]
}

fn age(ms: u64) -> String {
    rounded_duration(ms as f64 / 1000.0)
}

fn size(bytes: u64) -> String {
    let units = [("TiB", 1_u64 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.into_iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) => format!("{:.1} {name}", bytes as f64 / unit as f64),
        None => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn claim(rehearsal: bool) -> BucketClaim {
        BucketClaim { id: uuid::Uuid::nil(), rehearsal, pending_groups: None, reserved_topic: None }
    }

    fn assess(status: &Value, claim: Option<&BucketClaim>) -> Option<HealthCheck> {
        let status = TieringStatus { upload_interval_ms: 60_000, ..serde_json::from_value(status.clone()).unwrap() };
        combine(&findings(&status, claim))
    }

    #[test]
    fn each_problem_has_a_status_and_a_remedy_and_a_rehearsal_needs_no_uploads() {
        let state = |state: &str| json!({"nodes": [{"node_id": 2, "access": {"state": state, "cause": "x\n"}}]});
        let listed = |kind: &str| json!({"nodes": [{kind: {"count": 7, "examples": [{"topic": "t"}]}}]});
        for (status, expected, affects_rehearsal, part) in [
            (state("denied"), AtRisk, true, "node 2 cannot use the bucket: x\\"),
            (state("foreign"), AtRisk, true, "cannot use"),
            (state("unavailable"), AtRisk, true, "cannot use"),
            (state("unknown"), AtRisk, true, "did not report"),
            (listed("rebuilding"), Unavailable, true, "rebuilding: 7 (t-0)"),
            (listed("damaged"), AtRisk, true, "damaged objects: 7"),
            (listed("failed_uploads"), AtRisk, false, "failing uploads: 7"),
            (listed("paused_compaction"), AtRisk, false, "paused compactions: 7"),
            (json!({"usage": {"lag_ms": 180_001, "lag_bytes": 1536}}), AtRisk, false, "3 min and 1.5 KiB behind"),
            (json!({"points": {"age_ms": 180_001}}), AtRisk, false, "3 min old"),
            (json!({"points": {"error": "x"}}), AtRisk, false, "cannot publish"),
            (json!({"points": {"newest": {"incomplete": 1}}}), AtRisk, false, "incomplete partitions"),
            (json!({"points": {"stale_coordinators": 1}}), AtRisk, false, "stale coordinators"),
            (json!({"points": {"abandoned": {"time_ms": 1}}}), AtRisk, false, "up to 1970-01-01T00:00:00.001Z"),
            (json!({"sweep": {"error": "x"}}), AtRisk, false, "cannot delete"),
        ] {
            let check = assess(&status, Some(&claim(false))).unwrap();
            assert!(check.status == expected && check.found.contains(part) && check.repair.is_some(), "{check:?}");
            assert_eq!(assess(&status, Some(&claim(true))).is_some(), affects_rehearsal, "{part}");
        }
    }

    #[test]
    fn timely_uploads_are_healthy_unless_groups_are_pending() {
        let timely = json!({"nodes": [{}], "usage": {"lag_ms": 180_000}, "points": {"age_ms": 180_000}});
        assert!(assess(&timely, Some(&claim(false))).is_none());
        let pending = BucketClaim { pending_groups: Some("point".to_owned()), ..claim(true) };
        assert_eq!(assess(&timely, Some(&pending)).unwrap().status, Unavailable);
    }

    #[test]
    fn without_a_claim_access_matters_unless_the_bucket_was_released() {
        let node = |state: &str| json!({"access": {"state": state, "cause": "x"}});
        assert!(assess(&json!({"nodes": [node("starting"), node("foreign")]}), None).is_some());
        assert!(assess(&json!({"nodes": [node("read_only"), node("unknown")]}), None).is_none());
        assert!(missing_bucket(&MetadataImage::empty()).is_none());
    }
}
