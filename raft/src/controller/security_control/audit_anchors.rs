//! Stores each node's *audit anchor*: the last known entry of its hash-chained audit log.
//!
//! [`StateTable::AuditAnchors`] maps a node id to `FILE SEQUENCE HASH`. A node replaces its anchor
//! by compare-and-set, so it cannot overwrite one that it has not compared with its log.

use super::SecurityControl;
use crate::controller::ControllerError;
use crate::ids::NodeId;
use crate::image::MetadataImage;
use crate::record::StateTable;
use serde::{Deserialize, Serialize};

const HASH_BYTES_MAX: usize = 128;

/// Identifies an audit entry and, through the hash chain, all entries before it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditAnchor {
    /// The number of the file that holds the entry.
    pub file: u64,
    /// The entry's sequence number.
    pub sequence: u64,
    /// The entry's hash, as text.
    pub hash: String,
}

impl AuditAnchor {
    /// The anchor of a node's log, if the node has stored one.
    pub fn get(image: &MetadataImage, node: NodeId) -> Option<Self> {
        let mut fields = image.configs.table(StateTable::AuditAnchors).get(&node.0.to_string())?.splitn(3, ' ');
        Some(Self {
            file: fields.next()?.parse().ok()?,
            sequence: fields.next()?.parse().ok()?,
            hash: fields.next()?.to_owned(),
        })
    }
}

impl SecurityControl<'_> {
    pub(super) fn anchor_audit(
        &mut self,
        node: NodeId,
        expected: Option<&AuditAnchor>,
        anchor: AuditAnchor,
    ) -> Result<AuditAnchor, ControllerError> {
        if anchor.hash.len() > HASH_BYTES_MAX {
            return Err(ControllerError::InvalidRequest("the audit anchor's hash is too long".to_owned()));
        }
        if let Some(stored) = AuditAnchor::get(self.image, node)
            && Some(&stored) != expected
        {
            return Ok(stored);
        }
        let AuditAnchor { file, sequence, hash } = &anchor;
        self.records.push(StateTable::AuditAnchors.put(node.0.to_string(), format!("{file} {sequence} {hash}")));
        Ok(anchor)
    }
}
