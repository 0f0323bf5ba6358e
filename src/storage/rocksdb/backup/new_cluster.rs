//! Moves a copy of a data directory into a new cluster: `rookery restore --new-cluster`.
//!
//! This is a quorum recovery under a new cluster id. One copy supplies the metadata, and the others
//! give up theirs, because logs of different ages would diverge if each were rewritten.
//!
//! A marker file exists from before the first change until after the last. A node refuses to start
//! while it does, and each step can be repeated. `restored.json` records the request, so that a
//! repetition before the node's first start keeps the id that other nodes may have joined.

use super::super::data_directory::{DataDirectory, RESTORING};
use super::super::quorum_rebuild::{self, at};
use super::super::quorum_recover::{self, RecoverError};
use super::RESTORED;
use super::files::{plain, refusal};
use crate::backup::{NewCluster, RestoredNode};
use crate::fs::{sync_parent, write_durably};
use rookery_raft::ids::ClusterId;
use serde_json::json;
use std::path::Path;
use std::{fs, io};

/// Converts the directory of a stopped node in place. Its old metadata log is kept aside. Blocks.
pub fn make_new_cluster(data_dir: &Path, part: &NewCluster) -> io::Result<RestoredNode> {
    let mut directory = quorum_rebuild::lock(data_dir).map_err(plain)?;
    let old_id = directory.cluster_id().ok_or_else(|| refusal(data_dir, "does not belong to a cluster"))?;
    let node_id = directory.voter_id().node_id;
    let is_interrupted = data_dir.join(RESTORING).exists();
    let is_repeated = fs::read_to_string(data_dir.join(RESTORED)).is_ok_and(|found| found == recorded(part));
    let has_started = directory.read_addresses().map_err(plain)?.is_some();
    if is_repeated && !is_interrupted && !has_started {
        return Ok(RestoredNode { node_id, cluster_id: old_id });
    }
    if matches!(part, NewCluster::Join(id) if *id == old_id) && !is_interrupted {
        return Err(refusal(data_dir, format!("already belongs to cluster {old_id}")));
    }
    super::super::RocksDbStore::check_complete(&directory).map_err(plain)?;
    let cluster_id = convert(&mut directory, part).map_err(plain)?;
    Ok(RestoredNode { node_id, cluster_id })
}

fn recorded(part: &NewCluster) -> String {
    match part {
        NewCluster::Found { peer } => json!({ "peer": peer }).to_string(),
        NewCluster::Join(cluster_id) => json!({ "join": cluster_id.to_string() }).to_string(),
    }
}

fn convert(directory: &mut DataDirectory, part: &NewCluster) -> Result<ClusterId, RecoverError> {
    let marker = directory.path().join(RESTORING);
    let begin = || write_durably(&marker, b"").map_err(at(&marker));
    let cluster_id = match part {
        NewCluster::Found { peer } => {
            quorum_recover::resume(directory)?;
            let metadata = quorum_recover::read(directory)?;
            let cluster_id = ClusterId::random();
            begin()?;
            quorum_recover::rewrite(directory, &metadata, peer.clone(), Some(cluster_id))?;
            cluster_id
        }
        NewCluster::Join(cluster_id) => {
            begin()?;
            quorum_recover::admit(directory, *cluster_id)?;
            *cluster_id
        }
    };
    directory.replace_cluster(cluster_id)?;
    write_durably(&directory.path().join(RESTORED), recorded(part).as_bytes())
        .and_then(|()| fs::remove_file(&marker))
        .and_then(|()| sync_parent(&marker))
        .map_err(at(directory.path()))?;
    Ok(cluster_id)
}
