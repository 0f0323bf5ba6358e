//! Creates the first admin (`bootstrap.admin.*`) before the node serves clients.
//!
//! Every node with these settings sends the command, and the controller applies only the first. The
//! password file is needed only until then.

use super::context::NodeContext;
use super::error::StartError;
use super::security_tasks::{RETRY_INTERVAL, SecurityChannel};
use rookery_base::config::{ServerConfig, read_text};
use rookery_base::stalls::{Kind, Work};
use rookery_broker::{ChannelError, Metadata};
use rookery_raft::controller::ControllerError;
use rookery_raft::controller::security_control::{SCRAM_ITERATIONS, SecurityCommand, SecurityResponse, first_admin};
use rookery_raft::record::{FeatureLevel, ScramMechanism, UserScramCredential};
use rookery_security::audit::Audit;
use rookery_security::sasl::scram::{new_credential, random_salt};
use std::path::Path;
use zeroize::Zeroizing;

const USER: &str = "bootstrap.admin.user";
const PASSWORD_FILE: &str = "bootstrap.admin.password.file";
const PASSWORD_BYTES_MAX: usize = 1024;

/// Fails if only one of the two settings is set.
pub fn check_settings(config: &ServerConfig) -> Result<(), StartError> {
    if config.settings.text(USER).is_empty() != config.settings.text(PASSWORD_FILE).is_empty() {
        return Err(StartError::Refused(format!("set both {USER} and {PASSWORD_FILE}, or neither")));
    }
    Ok(())
}

/// Returns once the admin exists. If an upgrade is not finalized, a task creates it later.
pub async fn ensure(node: &NodeContext) -> Result<(), StartError> {
    let user = node.config.settings.text(USER).to_owned();
    if user.is_empty() {
        return Ok(());
    }
    // Waits for the record that has formed the cluster.
    let _ = node.metadata.images().wait_for(|image| image.cluster.formation().is_some()).await;
    let image = node.metadata.image();
    if first_admin(&image).is_some() {
        return Ok(());
    }
    let path = node.config.settings.text(PASSWORD_FILE);
    let credentials = read_credentials(&user, path).map_err(|why| format!("{PASSWORD_FILE}: {why}"));
    let creation = create(SecurityChannel::new(node), node.security.audit.clone(), user, credentials);
    if image.features.is_finalized(FeatureLevel::METADATA_5) {
        return creation.await.map_err(StartError::Refused);
    }
    tracing::warn!("{USER} takes effect after `rookery cluster finalize-upgrade`");
    node.tasks.spawn(async {
        if let Err(error) = creation.await {
            tracing::error!(%error, "cannot create the first admin");
        }
    });
    Ok(())
}

async fn create(
    channel: SecurityChannel,
    audit: Audit,
    user: String,
    credentials: Result<Vec<UserScramCredential>, String>,
) -> Result<(), String> {
    let mut stall = channel.channel.stalls().guard(Work::new(Kind::Metadata, "create the first admin"));
    loop {
        // The local image may be old. Without credentials, this succeeds if the admin exists.
        match channel.send(SecurityCommand::CreateFirstAdmin(credentials.clone().unwrap_or_default())).await {
            Ok(SecurityResponse::FirstAdminCreated) => {
                tracing::info!(user, "created the first admin");
                audit.node_change("CreateFirstAdmin", &format!("User:{user}"));
                return Ok(());
            }
            Ok(_) => return Ok(()),
            Err(ChannelError::Refused(ControllerError::InvalidRequest(why))) => {
                return Err(credentials.err().unwrap_or_else(|| format!("{USER}: {why}")));
            }
            Err(error) => stall.failed(error),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Derives SCRAM credentials from the password file. Errors omit the path, in case the setting
/// holds the password itself.
fn read_credentials(user: &str, path: &str) -> Result<Vec<UserScramCredential>, String> {
    let text = Zeroizing::new(read_text(Path::new(path)).map_err(|why| format!("the file cannot be read: {why}"))?);
    let password = text.trim_end_matches('\n');
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX || password.contains('\n') {
        return Err(format!("the file must have one line of 1 to {PASSWORD_BYTES_MAX} bytes"));
    }
    let mechanisms = [ScramMechanism::Sha256, ScramMechanism::Sha512];
    // The common salt marks them as a pair, so a new password for one invalidates both.
    let salt = random_salt();
    Ok(mechanisms
        .map(|mechanism| new_credential(user, mechanism, password, salt.clone(), *SCRAM_ITERATIONS.start()))
        .into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_and_a_line_end_are_not_part_of_the_password() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (length, is_valid) in [(0, false), (PASSWORD_BYTES_MAX, true), (PASSWORD_BYTES_MAX + 1, false)] {
            std::fs::write(&file, format!("\u{feff}{}\r\n", "x".repeat(length))).unwrap();
            assert_eq!(read_credentials("admin", file.path().to_str().unwrap()).is_ok(), is_valid, "{length}");
        }
    }
}
