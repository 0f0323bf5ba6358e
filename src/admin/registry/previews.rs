//! What the deletion of a subject or a version would lose.

use super::access::authorize;
use super::subjects::refuse_alias;
use crate::previews::words::counted;
use crate::{Caller, Problem};
use rookery_api::{ChangePreview, ProposedSchemaDeletion};
use rookery_raft::record::AclOperation::Delete;
use rookery_registry::{Change, Outcome, Subject, Version};

pub(crate) async fn preview_deletion(
    caller: &Caller,
    deletion: &ProposedSchemaDeletion,
) -> Result<ChangePreview, Problem> {
    let subject = Subject::parse(&deletion.subject);
    authorize(caller, Delete, &subject)?;
    let permanent = deletion.permanent;
    let change = match deletion.version {
        Some(number) => {
            Change::DeleteVersion { subject: subject.clone(), version: Version::parse(&number.to_string())?, permanent }
        }
        None => Change::DeleteSubject { subject: subject.clone(), permanent },
    };
    let mut preview = ChangePreview::default();
    let versions = match decide(caller, &subject, change).await {
        Ok(Outcome::DeletedSubject(versions)) => counted(versions.len(), "version"),
        Ok(Outcome::DeletedVersion(version)) => format!("version {version}"),
        Ok(_) => "versions".to_owned(),
        Err(refusal) if refusal.status < 500 => {
            preview.obstacles.push(refusal.detail);
            "versions".to_owned()
        }
        Err(failure) => return Err(failure),
    };
    let name = format!("{versions} of subject {}", subject.quoted());
    if permanent {
        preview
            .losses
            .push(format!("this erases {name}; records with an id that no other version has can no longer be decoded"));
    } else {
        preview.warnings.push(format!("producers and compatibility checks will no longer find {name}"));
        preview.details.push("existing records stay readable".to_owned());
    }
    if deletion.version.is_none() {
        preview.details.push("the subject's own config and mode are removed too".to_owned());
    }
    Ok(preview)
}

async fn decide(caller: &Caller, subject: &Subject, change: Change) -> Result<Outcome, Problem> {
    let registry = caller.schemas()?;
    let catalog = registry.current().await?;
    let target = catalog.read().resolve_alias(subject);
    refuse_alias(caller, subject, &target, "a deletion")?;
    Ok(registry.preview_deletion(caller.into(), change).await?)
}
