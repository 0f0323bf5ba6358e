//! An upgrade from a release before the previous one, whose nodes cannot run beside new ones.

use super::{LoadedCluster, NODES, form_old_cluster, new_binary};
use crate::released::metadata_version;

#[test]
#[ignore = "needs a released binary: make test-upgrade"]
fn a_stopped_cluster_starts_on_the_new_binary_with_all_its_data() {
    let mut test = LoadedCluster::start(form_old_cluster());
    let level = metadata_version(&test.cluster, 0);
    // The load goes on, so the nodes stop with logs of different lengths.
    test.stop(0);
    (1..NODES).for_each(|i| test.terminate(i));

    test.cluster.binary = new_binary();
    test.cluster.launch_all();
    (0..NODES).for_each(|i| test.cluster.wait_in_sync(i));
    test.use_every_node();
    test.check_before_finalizing(level);
    test.finalize_and_check();
}
