//! `remote.storage.*`: the bucket of tiered storage. These settings are never dynamic, so a client
//! cannot redirect a node's records or credentials.

use super::memory::MemoryShares;
use super::{ConfigError, Secret, Settings, read_text};
use std::path::PathBuf;
use std::time::Duration;

const URL: &str = "remote.storage.url";
const ENDPOINT: &str = "remote.storage.endpoint";
const CREDENTIALS: &str = "remote.storage.credentials";
const CREDENTIALS_FILE: &str = "remote.storage.credentials.file";
const ENCRYPTION: &str = "remote.storage.encryption";
const KMS_KEY: &str = "remote.storage.encryption.kms.key.id";
const RESTORE_KEY: &str = "remote.storage.restore.key";
const RESTORE_KEY_FILE: &str = "remote.storage.restore.key.file";
const KAFKA_SWITCH: &str = "remote.log.storage.system.enable";
const KEY_CHARACTERS_MIN: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageService {
    S3,
    Gcs,
    Azure,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CredentialSource {
    File(PathBuf),
    Environment,
    /// The only source that contacts an instance metadata address.
    Instance,
}

#[derive(Clone, Debug)]
pub enum BucketLocation {
    Directory(PathBuf),
    Cloud(Box<CloudBucket>),
}

#[derive(Clone, Debug)]
pub struct CloudBucket {
    pub service: StorageService,
    pub name: String,
    pub prefix: String,
    pub credentials: CredentialSource,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub ca_file: Option<PathBuf>,
    /// The value of S3's `x-amz-server-side-encryption` header.
    pub encryption: Option<String>,
    pub kms_key_id: Option<String>,
}

#[derive(Clone, Debug)]
enum RestoreKeySource {
    Value(Secret),
    File(PathBuf),
}

#[derive(Clone, Debug)]
pub struct RemoteSettings {
    /// Contains no credentials.
    pub url: String,
    pub location: BucketLocation,
    pub upload_interval: Duration,
    pub restore_retention: Duration,
    /// At most a quarter of [`MemoryShares::remote_uploads`].
    pub segment_bytes: usize,
    pub tier_new_topics: bool,
    restore_key: RestoreKeySource,
}

impl RemoteSettings {
    /// `None` without a URL. Does not open the files that the settings name.
    pub fn new(s: &Settings) -> Result<Option<Self>, ConfigError> {
        let Some(url) = optional(s, URL) else { return Ok(None) };
        if s.is_set(KAFKA_SWITCH) && !s.node().boolean(KAFKA_SWITCH)? {
            return Err(s.invalid(KAFKA_SWITCH, format!("`true`, because {URL} is set")));
        }
        let location = location(s, &url)?;
        let value = s.node().secret(RESTORE_KEY).filter(|key| !key.is_empty());
        let restore_key = match (value, optional(s, RESTORE_KEY_FILE)) {
            (Some(value), None) => RestoreKeySource::Value(value.clone()),
            (None, Some(path)) => RestoreKeySource::File(path.into()),
            _ => {
                return Err(ConfigError::Conflict(format!(
                    "{URL} needs exactly one of {RESTORE_KEY} and {RESTORE_KEY_FILE}. `rookery security secret \
                     create FILE` writes a key; keep a copy outside the cluster, because a restore needs it"
                )));
            }
        };
        let segment_bytes: usize = s.number("remote.storage.segment.bytes")?;
        Ok(Some(Self {
            url,
            location,
            upload_interval: Duration::from_millis(s.number("remote.storage.upload.interval.ms")?),
            restore_retention: Duration::from_millis(s.number("remote.storage.restore.retention.ms")?),
            segment_bytes: segment_bytes.min(MemoryShares::remote_uploads_of(s)? / 4),
            tier_new_topics: s.node().boolean("remote.storage.tier.new.topics")?,
            restore_key,
        }))
    }

    /// The keys of restore points, the cluster's backups in the bucket. The first encrypts, and all
    /// decrypt. Never empty. Each call reads the file, which may have the format of a cluster
    /// secret in rotation.
    pub fn restore_keys(&self) -> Result<Vec<Secret>, ConfigError> {
        let (name, text) = match &self.restore_key {
            RestoreKeySource::Value(value) => (RESTORE_KEY.to_owned(), Ok(value.clone())),
            RestoreKeySource::File(path) => {
                (format!("{RESTORE_KEY_FILE} ({})", path.display()), read_text(path).map(Secret::from))
            }
        };
        let text = text.map_err(|reason| ConfigError::Conflict(format!("cannot read {name}: {reason}")))?;
        let words = text.expose().split(|c: char| c == ',' || c.is_whitespace());
        // `next` and `previous` label the keys in a file that is being rotated.
        let keys: Vec<Secret> =
            words.filter(|word| !matches!(*word, "" | "next" | "previous")).map(Secret::from).collect();
        if keys.is_empty() || keys.iter().any(|key| key.expose().len() < KEY_CHARACTERS_MIN) {
            return Err(ConfigError::Conflict(format!(
                "{name} must hold keys of at least {KEY_CHARACTERS_MIN} random characters each"
            )));
        }
        Ok(keys)
    }
}

fn optional(s: &Settings, name: &str) -> Option<String> {
    Some(s.text(name).trim().to_owned()).filter(|value| !value.is_empty())
}

fn location(s: &Settings, url: &str) -> Result<BucketLocation, ConfigError> {
    let invalid = || {
        let forms = "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";
        s.invalid(URL, format!("file:///DIRECTORY, or {forms} with letters, digits and `._-=`"))
    };
    let (scheme, path) = url.split_once("://").ok_or_else(invalid)?;
    let encryption = optional(s, ENCRYPTION);
    let kms_key_id = optional(s, KMS_KEY);
    match encryption.as_deref() {
        Some(_) if scheme != "s3" => return Err(s.invalid(ENCRYPTION, "no value: it applies only to s3://")),
        None | Some("AES256") if kms_key_id.is_some() => {
            return Err(s.invalid(ENCRYPTION, format!("`aws:kms` or `aws:kms:dsse`, because {KMS_KEY} is set")));
        }
        None | Some("AES256" | "aws:kms" | "aws:kms:dsse") => {}
        Some(_) => return Err(s.invalid(ENCRYPTION, "`AES256`, `aws:kms` or `aws:kms:dsse`")),
    }
    let service = match scheme {
        "file" if path.starts_with('/') => return Ok(BucketLocation::Directory(path.into())),
        "s3" => StorageService::S3,
        "gs" => StorageService::Gcs,
        "az" => StorageService::Azure,
        _ => return Err(invalid()),
    };
    let path = path.trim_end_matches('/');
    if path.split('/').any(|part| matches!(part, "" | "." | "..")) || !is_plain(path, "/=") {
        return Err(invalid());
    }
    let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
    Ok(BucketLocation::Cloud(Box::new(CloudBucket {
        service,
        name: name.to_owned(),
        prefix: prefix.to_owned(),
        credentials: credentials(s)?,
        endpoint: endpoint(s)?,
        region: optional(s, "remote.storage.region"),
        ca_file: optional(s, "remote.storage.ca.file").map(PathBuf::from),
        encryption,
        kms_key_id,
    })))
}

fn is_plain(text: &str, also_allowed: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c) || also_allowed.contains(c))
}

fn endpoint(s: &Settings) -> Result<Option<String>, ConfigError> {
    let Some(endpoint) = optional(s, ENDPOINT) else { return Ok(None) };
    match endpoint.split_once("://") {
        Some(("http" | "https", rest)) if is_plain(rest, "/:[]") => Ok(Some(endpoint.trim_end_matches('/').to_owned())),
        _ => Err(s.invalid(ENDPOINT, "https://HOST[:PORT] or http://HOST[:PORT], without a user or a query")),
    }
}

fn credentials(s: &Settings) -> Result<CredentialSource, ConfigError> {
    match (s.text(CREDENTIALS).trim(), optional(s, CREDENTIALS_FILE)) {
        ("" | "file", Some(path)) => Ok(CredentialSource::File(path.into())),
        ("environment", None) => Ok(CredentialSource::Environment),
        ("instance", None) => Ok(CredentialSource::Instance),
        // The value is not quoted, because it may be a key.
        _ => Err(ConfigError::Conflict(format!(
            "{URL} needs one source of credentials: set {CREDENTIALS_FILE}, or set {CREDENTIALS} to `environment` \
             or `instance`"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "0123456789abcdef0123456789abcdef";

    fn with(changes: &[(&str, &str)]) -> Result<RemoteSettings, ConfigError> {
        let mut pairs = vec![(URL, "s3://bucket/a/b/"), (CREDENTIALS, "environment"), (RESTORE_KEY, KEY)];
        pairs.extend_from_slice(changes);
        RemoteSettings::new(&Settings::of(&pairs)).map(Option::unwrap)
    }

    #[test]
    fn invalid_settings_are_named_without_their_secrets() {
        for (name, value) in [
            (URL, "s3://"),
            (URL, "s3://bucket/../a"),
            (URL, "file://relative"),
            (URL, "az://container?sig=hush"),
            (ENDPOINT, "https://user:hush@host"),
            (CREDENTIALS, ""),
            (CREDENTIALS, "id:hush"),
            (CREDENTIALS_FILE, "/second/source"),
            (ENCRYPTION, "yes"),
            (KMS_KEY, "unused"),
            (RESTORE_KEY, ""),
            (RESTORE_KEY, "hush"),
            (KAFKA_SWITCH, "false"),
        ] {
            let error = with(&[(name, value)]).and_then(|remote| remote.restore_keys()).unwrap_err().to_string();
            assert!(error.contains(name) && !error.contains("hush"), "{name}: {error}");
        }
    }

    #[test]
    fn segments_fit_the_memory_budget() {
        for (budget, mib) in [("128MiB", 2), ("4GiB", 32)] {
            assert_eq!(with(&[("memory.budget", budget)]).unwrap().segment_bytes, mib << 20);
        }
    }

    #[test]
    fn the_key_file_rotates_like_a_cluster_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let remote = with(&[(RESTORE_KEY, ""), (RESTORE_KEY_FILE, file.path().to_str().unwrap())]).unwrap();
        assert!(remote.restore_keys().is_err());
        std::fs::write(file.path(), format!("new{KEY}\nprevious {KEY}\n")).unwrap();
        assert_eq!(remote.restore_keys().unwrap(), [Secret::from(format!("new{KEY}")), Secret::from(KEY)]);
    }
}
