//! What this node's settings say about the source clusters of mirrors: which it may contact, and
//! with which credentials.
//!
//! A file in `mirror.client.configs` applies only if its `bootstrap.servers` lists every address of
//! the mirror. So the creator of a mirror cannot direct credentials to another cluster.

use crate::error::MirrorError;
use crate::remote::SourceConnector;
use rookery_base::config::jvm::JvmProperties;
use rookery_base::config::mirror_sources::{AllowedSources, host_of};
use rookery_base::config::{Settings, read_text};
use rookery_base::memory::Pool;
use rookery_client::properties::{PropertiesFile, bootstrap};
use rookery_client::{ClientError, ClientSecurity, Dialer};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

const BOOTSTRAP_NAMES: [&str; 2] = ["bootstrap.servers", "metadata.broker.list"];
const ADDRESSES_MAX: usize = 100;

#[derive(Clone)]
pub struct Sources {
    /// For the fetchers' responses, until they are dropped.
    pub fetches: Pool,
    /// For other responses, while they are read.
    pub responses: Pool,
    pub dialer: Arc<OnceLock<Dialer>>,
    allowed: Arc<AllowedSources>,
    files: Arc<[PathBuf]>,
}

impl Sources {
    pub fn new(settings: &Settings, fetches: Pool, responses: Pool) -> Self {
        let files = settings.text("mirror.client.configs").split(',').map(str::trim).filter(|path| !path.is_empty());
        Self {
            // `ServerConfig::new` has refused an invalid list.
            allowed: Arc::new(AllowedSources::new(settings).unwrap_or_default()),
            files: files.map(PathBuf::from).collect(),
            dialer: Arc::default(),
            fetches,
            responses,
        }
    }

    pub fn connector(
        &self,
        addresses: &[String],
        expected_cluster_id: Option<&str>,
        own_cluster_id: Option<String>,
    ) -> Result<SourceConnector, MirrorError> {
        if !(1..=ADDRESSES_MAX).contains(&addresses.len()) {
            return Err(MirrorError::Invalid(format!("a source needs 1 to {ADDRESSES_MAX} addresses")));
        }
        addresses.iter().try_for_each(|address| self.check_allowed(address))?;
        Ok(SourceConnector::new(self.clone(), addresses.to_vec(), expected_cluster_id, own_cluster_id))
    }

    pub fn check_allowed(&self, address: &str) -> Result<(), ClientError> {
        if self.allowed.allows(address) {
            return Ok(());
        }
        Err(ClientError::Invalid(match host_of(address) {
            Some(_) => format!("mirror.sources does not allow {address}: add it to that setting on every node"),
            // It may contain a password.
            None => "a source address must be HOST:PORT, such as kafka1:9092".to_owned(),
        }))
    }

    /// Reads this source's TLS and SASL settings. Without a file for it, connections are plaintext.
    pub async fn security(&self, addresses: &[String]) -> Result<ClientSecurity, ClientError> {
        // The simulation has no files, and must not start a thread.
        if self.files.is_empty() {
            return Ok(ClientSecurity::default());
        }
        let files = self.files.clone();
        let addresses = addresses.to_vec();
        match tokio::task::spawn_blocking(move || find_security(&files, &addresses)).await {
            Ok(found) => found.map_err(ClientError::Invalid),
            Err(_) => Err(ClientError::Unreachable("this node is stopping".to_owned())),
        }
    }
}

/// The settings in this source's file. An unreadable file may be that one, so it rules out
/// plaintext.
fn find_security(files: &[PathBuf], addresses: &[String]) -> Result<ClientSecurity, String> {
    let mut failure = None;
    for path in files {
        match read_security(path, addresses) {
            Ok(Some(security)) => return Ok(security),
            Ok(None) => {}
            Err(why) => failure = Some(format!("{} (mirror.client.configs): {why}", path.display())),
        }
    }
    failure.map_or_else(|| Ok(ClientSecurity::default()), Err)
}

/// The settings in one file. `None` if it is for another source.
fn read_security(path: &Path, addresses: &[String]) -> Result<Option<ClientSecurity>, String> {
    let jvm = JvmProperties::new(|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()));
    let file = PropertiesFile::parse(&read_text(path)?, &jvm, |name, _| BOOTSTRAP_NAMES.contains(&name))?;
    let list = BOOTSTRAP_NAMES.iter().find_map(|name| file.get(name)).ok_or("bootstrap.servers is missing")?;
    // Quotes must not make this look like another source's file, which would mean plaintext.
    let unquoted = list.replace(['"', '\''], "");
    let listed: Vec<&str> = unquoted.split(',').filter_map(|item| item.trim().rsplit("://").next()).collect();
    let is_listed = |address: &str| listed.iter().any(|item| item.eq_ignore_ascii_case(address));
    if !addresses.iter().any(|address| is_listed(address)) {
        return Ok(None);
    }
    if let Some(missing) = addresses.iter().find(|address| !is_listed(address)) {
        return Err(format!("bootstrap.servers lacks the mirror's address {missing}"));
    }
    let security = file.security()?;
    bootstrap(&list.to_ascii_lowercase(), &security).map_err(|why| format!("bootstrap.servers: {why}"))?;
    // A store's format is detected from its content.
    file.apply_rest(security.tls.is_some(), |name, _| Ok(name.ends_with("store.type")))?;
    Ok(Some(security))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\u{feff}bootstrap.servers=A.test:1, b.test:1\r\nsecurity.protocol=SASL_PLAINTEXT\r\n\
                        sasl.mechanism=PLAIN\r\nsasl.username=mirror\r\nsasl.password=hunter2\r\n";

    fn find(text: &str, addresses: &str) -> Result<ClientSecurity, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        find_security(&[file.path().to_owned()], &Vec::from_iter(addresses.split(',').map(str::to_owned)))
    }

    #[test]
    fn credentials_apply_only_to_the_addresses_in_their_file() {
        assert!(find(FILE, "a.test:1").unwrap().is_password_of("mirror"));
        assert!(find(FILE, "c.test:1").unwrap().login.is_none());
        assert!(find(FILE, "a.test:1,c.test:1").unwrap_err().contains("lacks the mirror's address c.test:1"));
    }

    #[test]
    fn an_unusable_file_names_the_cause_and_no_secret() {
        for (line, cause) in [
            ("sasl.mechanism=GSSAPI", "Kerberos"),
            ("sasl.mechanism=AWS_MSK_IAM", "IAM"),
            ("sasl.jaas.config=password=\"hunter2", "line 6"),
            ("bootstrap.servers=\"a.test:1\"\nsecurity.protocol=\"SSL\"", "security.protocol"),
        ] {
            let error = find(&format!("{FILE}{line}"), "a.test:1").unwrap_err();
            assert!(error.contains(cause) && !error.contains("hunter2"), "{error}");
        }
    }
}
