//! `rookery mirror verify`: has the cluster compare a mirror's copy with its source, and waits for
//! the result. A run exists only in the memory of the broker that coordinates the mirror, so it is
//! started again if that changes.

use super::waiting::Poller;
use super::{MirrorScope, status};
use crate::exit::Failure;
use crate::http::{CHANGE_MAX, HttpAddress, Typed};
use crate::output::{OutputArgument, counted, or_dash, say};
use crate::reassign::waiting::{across_restarts, once_available};
use anyhow::{Result, bail, ensure};
use rookery_api::MirrorVerification;

const RESTARTS_MAX: usize = 10;

pub(super) fn run(http: &HttpAddress, scope: &MirrorScope, output: OutputArgument) -> Result<()> {
    let result = compare(http, scope)?;
    let shown = output.show(&result, || if result.state == "equal" { describe(&result) } else { String::new() });
    // A difference takes precedence over a closed standard output, which would exit with 0.
    match result.state.as_str() {
        "equal" => shown,
        "different" => bail!("the clusters differ: {}", or_dash(&result.finding)),
        _ => bail!("the verification failed: {}", or_dash(&result.finding)),
    }
}

fn compare(http: &HttpAddress, scope: &MirrorScope) -> Result<Typed<MirrorVerification>> {
    let start = || Typed::<MirrorVerification>::parse(scope.post(http, "verification")?);
    let path = format!("{}/verification", scope.path());
    let mut run = once_available(start)?;
    let mut poller = Poller::new();
    let mut restarts = 0;
    while run.state == "running" {
        let records = counted(run.compared_records, "record");
        let notice = match run.partitions {
            0 => format!("waiting: no partitions are listed yet; see {}", scope.command("status")),
            total => format!("compared {} of {}, {records}", run.compared_partitions, counted(total, "partition")),
        };
        poller.pause(&notice);
        run = match across_restarts(|| http.get_within::<MirrorVerification>(&path, &[], CHANGE_MAX)) {
            Ok(current) if current.id == run.id => current,
            Err(error) if Failure::of(&error) != Failure::Unknown => return Err(error),
            // Another run may cover other topics, so its result does not count.
            Ok(_) | Err(_) => {
                restarts += 1;
                ensure!(restarts <= RESTARTS_MAX, "the verification was interrupted {restarts} times");
                say("the mirror's coordinator no longer has this verification; starting again");
                across_restarts(start)?
            }
        };
    }
    Ok(run)
}

fn describe(result: &MirrorVerification) -> String {
    let records = counted(result.compared_records, "record");
    let partitions = counted(result.compared_partitions, "partition");
    let groups = counted(result.compared_groups, "group");
    let rest = match result.uncopied_records {
        0 => String::new(),
        count => format!(" Not copied yet, and not compared: {}.", counted(count, "record")),
    };
    let notes = status::findings(&result.notes);
    format!("Verified {records} in {partitions}, and {groups}: no difference.{rest}\n{notes}")
}
