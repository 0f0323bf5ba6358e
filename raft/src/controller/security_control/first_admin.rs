//! Creates the cluster's first admin (`bootstrap.admin.user`).
//!
//! The credentials, the ACLs and a marker in [`StateTable::Bootstrap`] are one log entry. The
//! marker is never removed, so a restart cannot restore an old password or a deleted admin.

use super::scram::check_user;
use super::{CLUSTER_RESOURCE_NAME, SecurityControl, SecurityError, SecurityResponse};
use crate::image::MetadataImage;
use crate::record::{
    AccessControlEntry, AclOperation, AclPermission, PatternType, ResourceType, StateTable, UserScramCredential,
};
use rand::rngs::StdRng;
use uuid::Uuid;

const MARKER: &str = "admin";

/// The user that was created as the first admin. It may have been deleted since.
pub fn first_admin(image: &MetadataImage) -> Option<&str> {
    image.configs.table(StateTable::Bootstrap).get(MARKER)
}

impl SecurityControl<'_> {
    pub(super) fn create_first_admin(
        &mut self,
        credentials: &[UserScramCredential],
        random: &mut StdRng,
    ) -> Result<SecurityResponse, SecurityError> {
        if first_admin(self.image).is_some() {
            return Ok(SecurityResponse::Done);
        }
        let user = credentials.first().map_or("", |credential| credential.user.as_str());
        check_user(user)?;
        if user == "*" || user == "ANONYMOUS" || credentials.iter().any(|credential| credential.user != user) {
            return Err(SecurityError::invalid("the first admin must be one named user"));
        }
        credentials.iter().try_for_each(|credential| self.upsert_credential(credential))?;
        let acls = (0..=u8::MAX).filter_map(ResourceType::from_id).map(|resource_type| AccessControlEntry {
            id: Uuid::nil(),
            resource_type,
            resource_name: if resource_type == ResourceType::Cluster { CLUSTER_RESOURCE_NAME } else { "*" }.to_owned(),
            pattern_type: PatternType::Literal,
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            operation: AclOperation::All,
            permission: AclPermission::Allow,
        });
        self.create_acls(&acls.collect::<Vec<_>>(), random).into_iter().collect::<Result<(), _>>()?;
        self.records.push(StateTable::Bootstrap.put(MARKER, user));
        Ok(SecurityResponse::FirstAdminCreated)
    }
}
