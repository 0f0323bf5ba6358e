//! Collects the [findings](rookery_base::findings) of a node's components: their current problems,
//! each with a code and a cause.

use super::view::View;
use rookery_admin::{compaction_findings, queue_finding};
use rookery_base::findings::{Code, Finding, Source};
use rookery_base::state_budget::StateBudget;
use rookery_broker::Metadata;
use rookery_raft::image::config_def::words::counted;
use rookery_replica::DamageCounts;
use rookery_storage::LogDirectory;
use std::path::Path;
use std::sync::Arc;

impl Source for View {
    fn findings(&self) -> Vec<Finding> {
        let image = self.metadata.image();
        let outdated = self.admin.outdated_settings().map(|cause| Finding::new(Code::VotersOutdated, cause));
        let mut findings = Vec::from_iter(outdated);
        findings.extend(self.applying.finding());
        findings.extend(self.security.findings());
        findings.extend(self.security.cluster_authorizer.findings(&image));
        let near_limit = self.state_budgets.get().into_iter().flatten().filter_map(StateBudget::warning);
        findings.extend(near_limit.map(|cause| Finding::new(Code::StateNearLimit, cause)));
        findings.extend(self.shares.get().and_then(|shares| queue_finding(&shares.stalled(), &image)));
        if let Some(replicas) = self.replicas.get() {
            findings.extend(compaction_findings(&replicas.compaction_problems(), &image));
            // A *hold* keeps retention from deleting records that a group has not finished.
            findings.extend(replicas.hold_findings());
            if replicas.may_have_damage() {
                findings.extend(damage_findings(replicas.damage()));
            }
        }
        findings.extend(self.directories().filter_map(|(path, logs)| index_finding(path, &logs)));
        findings.extend(self.sorting_findings());
        findings.extend(self.clients.findings());
        findings
    }
}

impl View {
    /// Reports the log directories that are behind in sorting stored batches by partition, or have
    /// stopped doing so.
    pub(super) fn sorting_findings(&self) -> Vec<Finding> {
        let findings = self.directories().filter_map(|(path, logs)| {
            Some(sorting_finding(path, &logs.store().sorting_problem()?, logs.store().damaged_tables() > 0))
        });
        findings.collect()
    }

    /// The log directories that have been opened.
    fn directories(&self) -> impl Iterator<Item = (&Path, Arc<LogDirectory>)> {
        let stores = self.replicas.get().into_iter().flat_map(|replicas| replicas.stores());
        self.log_dirs.iter().zip(stores).filter_map(|(path, store)| Some((path.as_path(), store.as_ref().ok()?.logs())))
    }
}

fn damage_findings(damage: DamageCounts) -> impl Iterator<Item = Finding> {
    let DamageCounts { batches, no_intact_copy: lost, example, failed_logs: failed } = damage;
    let repairing = (batches > lost).then(|| {
        let cause = format!("batches that are damaged and being repaired from other replicas: {}", batches - lost);
        Finding::new(Code::BatchesDamaged, cause)
    });
    let lost = example.map(|first| {
        let cause = format!("damaged batches of which NO REPLICA HAS AN INTACT COPY: {lost}; the first is in {first}");
        Finding::new(Code::BatchesLost, cause)
    });
    let failed = (failed > 0).then(|| {
        let plan = "replication resumes once another broker is the leader";
        Finding::new(Code::LogsDamaged, format!("damage keeps {} offline; {plan}", counted(failed, "log")))
    });
    [repairing, lost, failed].into_iter().flatten()
}

fn index_finding(path: &Path, logs: &LogDirectory) -> Option<Finding> {
    let tables = logs.store().table_damage()?;
    let cause = format!(
        "in {}, the index has a damaged table in {}: that table and {} MiB of segments that it may point to cannot \
         be freed, whichever topics they hold; other deleted records are freed",
        path.display(),
        tables.families.join(", "),
        tables.pinned_bytes.div_ceil(1 << 20)
    );
    Some(Finding::new(Code::IndexDamaged, cause).about(path.display()))
}

fn sorting_finding(path: &Path, problem: &str, is_damaged: bool) -> Finding {
    let code = if is_damaged { Code::SortingStopped } else { Code::SortingBehind };
    let path = path.display();
    Finding::new(code, format!("in {path}, {problem}, so replays and moves are slower")).about(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sorting_warning_names_the_directory_the_cause_and_its_remedy() {
        for (is_damaged, remedy) in [(false, "a faster disk"), (true, "rookery salvage")] {
            let warning = sorting_finding(Path::new("/disk2"), "the cause", is_damaged).to_string();
            assert!(warning.starts_with("in /disk2, the cause") && warning.contains(remedy), "{warning}");
        }
    }
}
