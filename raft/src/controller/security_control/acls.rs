//! Creates and deletes ACLs. The broker has already checked the syntax of principals and hosts.

use super::{COMMAND_BYTES_MAX, ITEMS_MAX, SecurityControl, SecurityError, check_capacity, check_length};
use crate::image::{AclFilter, AclsImage};
use crate::record::{AccessControlEntry, MetadataRecord, ResourceType};
use rand::Rng;
use rand::rngs::StdRng;
use std::collections::BTreeSet;

/// The only name of the cluster resource.
pub const CLUSTER_RESOURCE_NAME: &str = "kafka-cluster";

const ACLS_MAX: usize = 1_000_000;
/// The most ACLs that the filters of one command may scan. Broker heartbeats wait meanwhile.
const SCANNED_MAX: usize = 2 * ACLS_MAX;

/// What the filters of one command have used so far.
#[derive(Default)]
struct DeleteBudget {
    scanned: usize,
    matches: usize,
    bytes: usize,
}

impl SecurityControl<'_> {
    pub(super) fn create_acls(
        &mut self,
        acls: &[AccessControlEntry],
        random: &mut StdRng,
    ) -> Vec<Result<(), SecurityError>> {
        let stored = &self.image.acls;
        let mut created = BTreeSet::new();
        let results = acls.iter().map(|acl| {
            check_new(acl)?;
            let binding = (acl.resource_type, acl.pattern_type, acl.operation, acl.permission, texts(acl));
            if stored.find(acl).is_none() && !created.contains(&binding) {
                check_capacity("ACLs", stored.len() + created.len(), ACLS_MAX)?;
                created.insert(binding);
                let mut bytes = [0; 16];
                random.fill_bytes(&mut bytes);
                let id = uuid::Builder::from_random_bytes(bytes).into_uuid();
                self.records.push(MetadataRecord::AccessControlEntry(AccessControlEntry { id, ..acl.clone() }));
            }
            Ok(())
        });
        results.collect()
    }

    /// Deletes the ACLs that match any filter. An ACL that several filters match is reported for
    /// each of them, as in Kafka.
    pub(super) fn delete_acls(&mut self, filters: &[AclFilter]) -> Vec<Result<Vec<AccessControlEntry>, SecurityError>> {
        let mut budget = DeleteBudget::default();
        let results: Vec<_> = filters.iter().map(|filter| budget.select(&self.image.acls, filter)).collect();
        let ids: BTreeSet<_> = results.iter().flatten().flatten().map(|acl| acl.id).collect();
        self.records.extend(ids.into_iter().map(|id| MetadataRecord::RemoveAccessControlEntry { id }));
        results
    }
}

impl DeleteBudget {
    fn select(&mut self, acls: &AclsImage, filter: &AclFilter) -> Result<Vec<AccessControlEntry>, SecurityError> {
        if self.scanned >= SCANNED_MAX {
            return Err(SecurityError::invalid(
                "the filters scan too many ACLs: name resources, or send fewer filters",
            ));
        }
        // The index ignores these fields, so the candidates measure the work.
        let mut found = acls.matching(&AclFilter { host: None, operation: None, permission: None, ..filter.clone() });
        let is_indexed = filter.resource_type.is_some() && filter.resource_name.is_some();
        self.scanned += if is_indexed { found.len() } else { acls.len() };
        found.retain(|acl| filter.matches(acl));
        let bytes: usize = found.iter().flat_map(|acl| texts(acl)).map(str::len).sum();
        if self.matches + found.len() > ITEMS_MAX || self.bytes + bytes > COMMAND_BYTES_MAX {
            return Err(SecurityError::invalid(format!(
                "one request may delete at most {ITEMS_MAX} ACLs and {COMMAND_BYTES_MAX} bytes: use narrower filters"
            )));
        }
        self.matches += found.len();
        self.bytes += bytes;
        Ok(found.into_iter().map(|acl| AccessControlEntry::clone(acl)).collect())
    }
}

fn texts(acl: &AccessControlEntry) -> [&str; 3] {
    [&acl.resource_name, &acl.principal, &acl.host]
}

fn check_new(acl: &AccessControlEntry) -> Result<(), SecurityError> {
    for (what, text) in ["resource name", "principal", "host"].into_iter().zip(texts(acl)) {
        if text.is_empty() {
            return Err(SecurityError::invalid(format!("the {what} must not be empty")));
        }
        check_length(what, text)?;
    }
    if acl.resource_type == ResourceType::Cluster && acl.resource_name != CLUSTER_RESOURCE_NAME {
        return Err(SecurityError::invalid(format!("the cluster resource must be named {CLUSTER_RESOURCE_NAME}")));
    }
    Ok(())
}
