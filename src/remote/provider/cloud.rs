//! Clients for S3, Google Cloud Storage and Azure Blob Storage.
//!
//! Each builder of `object_store` falls back to the instance metadata service if it gets no
//! complete credentials. Unless the source is `instance`, it therefore gets a complete set or is
//! not built. `from_env` is never used: other variables could redirect requests.
//!
//! A credentials file has `NAME=VALUE` lines, of which the first for a name counts.

use super::transport::Connector;
use crate::bucket::{PagedStore, Store};
use crate::error::printable;
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::prefix::PrefixStore;
use object_store::{Certificate, ClientOptions, ObjectStore, RetryConfig};
use parking_lot::Mutex;
use rookery_base::config::remote::{CloudBucket, CredentialSource, StorageService};
use rookery_base::config::{Secret, read_text};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// Hosts that bypass the proxy. Instance credentials travel in plain HTTP, and a proxy would fetch
/// those of its own host.
const NEVER_PROXIED: &str = "localhost,127.0.0.0/8,::1,169.254.0.0/16,fd00:ec2::/32,metadata.google.internal";

/// Variables that together authenticate a client. In lower case they are the library's options.
struct Method {
    required: &'static [&'static str],
    optional: &'static [&'static str],
}

const S3_METHODS: &[Method] = &[
    Method { required: &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"], optional: &["AWS_SESSION_TOKEN"] },
    Method {
        required: &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
        optional: &["AWS_ROLE_SESSION_NAME", "AWS_ENDPOINT_URL_STS"],
    },
];
const S3_INSTANCE: &[&str] = &[
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];
const AZURE_METHODS: &[Method] = &[
    Method { required: &["AZURE_STORAGE_ACCOUNT_KEY"], optional: &[] },
    Method { required: &["AZURE_STORAGE_SAS_TOKEN"], optional: &[] },
    Method {
        required: &["AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_FEDERATED_TOKEN_FILE"],
        optional: &["AZURE_AUTHORITY_HOST"],
    },
    Method {
        required: &["AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_CLIENT_SECRET"],
        optional: &["AZURE_AUTHORITY_HOST"],
    },
];
const AZURE_INSTANCE: &[&str] = &["AZURE_CLIENT_ID", "IDENTITY_ENDPOINT"];

type BuildResult<T> = Result<T, Box<dyn std::error::Error>>;

/// The content of the files that the settings name.
#[derive(PartialEq)]
struct ClientFiles {
    credentials: Option<Secret>,
    authorities: Option<String>,
}

impl ClientFiles {
    fn read(bucket: &CloudBucket) -> Result<Self, String> {
        let read = |path: &Path| read_text(path).map_err(|reason| format!("cannot read {}: {reason}", path.display()));
        let credentials = match &bucket.credentials {
            CredentialSource::File(path) => Some(read(path)?.into()),
            CredentialSource::Environment | CredentialSource::Instance => None,
        };
        Ok(Self { credentials, authorities: bucket.ca_file.as_deref().map(read).transpose()? })
    }

    /// From the credentials file, or from the environment if there is no file.
    fn variable(&self, name: &str) -> Option<String> {
        let value = match &self.credentials {
            None => std::env::var(name).ok()?,
            Some(text) => {
                let mut pairs = text.expose().lines().filter_map(|line| line.split_once('='));
                let is_named = |key: &str| key.trim().trim_start_matches("export ").eq_ignore_ascii_case(name);
                pairs.find(|(key, _)| is_named(key))?.1.split(" #").next()?.to_owned()
            }
        };
        // The library panics on a value that is invalid in a header.
        let value = value.trim().trim_matches(['"', '\'']);
        (!value.is_empty() && value.bytes().all(|byte| matches!(byte, b' '..=b'~'))).then(|| value.to_owned())
    }

    /// The options of the first complete method, or those in `instance` for that source.
    fn options(
        &self,
        bucket: &CloudBucket,
        methods: &[Method],
        instance: &[&str],
    ) -> BuildResult<Vec<(String, String)>> {
        let is_complete = |method: &&Method| method.required.iter().all(|name| self.variable(name).is_some());
        let names = if bucket.credentials == CredentialSource::Instance {
            instance.to_vec()
        } else if let Some(method) = methods.iter().find(is_complete) {
            [method.required, method.optional].concat()
        } else {
            let choices: Vec<String> = methods.iter().map(|method| method.required.join(" and ")).collect();
            return Err(self.lacks(&choices.join(", or ")).into());
        };
        Ok(names.into_iter().filter_map(|name| Some((name.to_lowercase(), self.variable(name)?))).collect())
    }

    fn lacks(&self, variables: &str) -> String {
        let source = if self.credentials.is_some() { "remote.storage.credentials.file" } else { "the environment" };
        format!("{source} must set {variables}")
    }
}

/// A client that is rebuilt when its credentials file or CA file changes.
pub(super) struct CloudStore {
    bucket: CloudBucket,
    current: Mutex<(ClientFiles, Store)>,
}

impl CloudStore {
    pub fn new(bucket: &CloudBucket) -> Result<Self, String> {
        let files = ClientFiles::read(bucket)?;
        let store = build(bucket, &files)?;
        Ok(Self { bucket: bucket.clone(), current: Mutex::new((files, store)) })
    }

    pub fn store(&self) -> Store {
        let (_, store) = &*self.current.lock();
        store.clone()
    }

    pub async fn watch_files(self: Arc<Self>) {
        let mut logged = None;
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let this = Arc::clone(&self);
            let failure = tokio::task::spawn_blocking(move || this.reload().err()).await.unwrap_or_default();
            if let Some(reason) = failure.as_ref().filter(|_| failure != logged) {
                tracing::warn!(%reason, "cannot reload the bucket's credentials; keeping the previous ones");
            }
            logged = failure;
        }
    }

    fn reload(&self) -> Result<(), String> {
        let files = ClientFiles::read(&self.bucket)?;
        if files != self.current.lock().0 {
            let store = build(&self.bucket, &files)?;
            *self.current.lock() = (files, store);
            tracing::info!("reloaded the bucket's credentials");
        }
        Ok(())
    }
}

fn build(bucket: &CloudBucket, files: &ClientFiles) -> Result<Store, String> {
    let store = match bucket.service {
        StorageService::S3 => s3(bucket, files),
        StorageService::Gcs => gcs(bucket, files),
        StorageService::Azure => azure(bucket, files),
    };
    store.map_err(|error| {
        // The library's own text for this is "builder error".
        if format!("{error:?}").contains("No CA certificates") {
            return "this host has no CA certificates: install them, or set remote.storage.ca.file".to_owned();
        }
        printable(&error.to_string())
    })
}

fn below_prefix(bucket: &CloudBucket, client: impl ObjectStore + PaginatedListStore) -> Store {
    let client = Arc::new(client);
    let objects: Arc<dyn ObjectStore> = client.clone();
    Store {
        objects: Arc::new(PrefixStore::new(objects, bucket.prefix.as_str())),
        pages: Some(PagedStore { client, prefix: bucket.prefix.as_str().into() }),
    }
}

fn is_plain_http(bucket: &CloudBucket) -> bool {
    bucket.endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http://"))
}

/// Disables the library's retries: [`crate::Bucket`] retries, and sets timeouts by size.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

/// The proxy settings. Only `HTTPS_PROXY` and `NO_PROXY` apply, and only to a bucket with TLS.
fn proxy_options(bucket: &CloudBucket) -> ClientOptions {
    let variable = |name: &str| std::env::var(name).or_else(|_| std::env::var(name.to_lowercase())).unwrap_or_default();
    let url = variable("HTTPS_PROXY");
    if url.is_empty() || is_plain_http(bucket) {
        // The library reads the environment itself unless it has a proxy.
        return ClientOptions::new().with_proxy_url("http://unused.invalid").with_proxy_excludes("*,0.0.0.0/0,::/0");
    }
    ClientOptions::new().with_proxy_url(url).with_proxy_excludes(format!("{NEVER_PROXIED},{}", variable("NO_PROXY")))
}

fn client_options(bucket: &CloudBucket, files: &ClientFiles) -> BuildResult<ClientOptions> {
    let options = proxy_options(bucket)
        .with_timeout_disabled()
        .with_allow_http(is_plain_http(bucket))
        .with_no_system_certificates(is_plain_http(bucket));
    let Some(pem) = &files.authorities else { return Ok(options) };
    let certificates = Certificate::from_pem_bundle(pem.as_bytes()).unwrap_or_default();
    if certificates.is_empty() {
        return Err("remote.storage.ca.file must hold PEM certificates".into());
    }
    Ok(certificates.into_iter().fold(options, ClientOptions::with_root_certificate))
}

fn s3(bucket: &CloudBucket, files: &ClientFiles) -> BuildResult<Store> {
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&bucket.name)
        .with_client_options(client_options(bucket, files)?)
        .with_http_connector(Connector)
        .with_retry(no_retries())
        // TLS already protects the body, so a SHA-256 of it would only cost CPU.
        .with_unsigned_payload(!is_plain_http(bucket));
    builder = match &bucket.endpoint {
        Some(endpoint) => builder.with_endpoint(endpoint),
        // AWS's wildcard certificate does not cover a name with dots.
        None => builder
            .with_virtual_hosted_style_request(!bucket.name.contains('.'))
            .with_checksum_algorithm(Checksum::CRC64NVME),
    };
    let settings = [
        ("region", bucket.region.clone().or_else(|| files.variable("AWS_REGION"))),
        ("server_side_encryption", bucket.encryption.clone()),
        ("sse_kms_key_id", bucket.kms_key_id.clone()),
    ];
    let settings = settings.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    for (name, value) in settings.chain(files.options(bucket, S3_METHODS, S3_INSTANCE)?) {
        builder = builder.with_config(name.parse()?, value);
    }
    Ok(below_prefix(bucket, builder.build()?))
}

fn gcs(bucket: &CloudBucket, files: &ClientFiles) -> BuildResult<Store> {
    const KEY_PATH: &str = "GOOGLE_APPLICATION_CREDENTIALS";
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&bucket.name)
        .with_client_options(client_options(bucket, files)?)
        .with_http_connector(Connector)
        .with_retry(no_retries());
    if let Some(endpoint) = &bucket.endpoint {
        builder = builder.with_base_url(endpoint);
    }
    if let Some(key) = &files.credentials {
        builder = builder.with_service_account_key(key.expose());
    } else if bucket.credentials != CredentialSource::Instance {
        builder = builder.with_application_credentials(files.variable(KEY_PATH).ok_or_else(|| files.lacks(KEY_PATH))?);
    }
    Ok(below_prefix(bucket, builder.build()?))
}

fn azure(bucket: &CloudBucket, files: &ClientFiles) -> BuildResult<Store> {
    const ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT_NAME";
    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(files.variable(ACCOUNT).ok_or_else(|| files.lacks(ACCOUNT))?)
        .with_container_name(&bucket.name)
        .with_client_options(client_options(bucket, files)?)
        .with_http_connector(Connector)
        .with_retry(no_retries());
    if let Some(endpoint) = &bucket.endpoint {
        builder = builder.with_endpoint(endpoint.clone());
    }
    for (name, value) in files.options(bucket, AZURE_METHODS, AZURE_INSTANCE)? {
        let key: AzureConfigKey = name.parse()?;
        // The library appends a slash, and the value that workload identity injects ends with one.
        let value = if key == AzureConfigKey::AuthorityHost { value.trim_end_matches('/') } else { &value };
        builder = builder.with_config(key, value);
    }
    Ok(below_prefix(bucket, builder.build()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only builds clients, which sends no request.
    #[test]
    fn incomplete_credentials_build_no_client_and_replace_none() {
        let cases = S3_METHODS.iter().map(|method| (StorageService::S3, method));
        for (service, method) in cases.chain(AZURE_METHODS.iter().map(|method| (StorageService::Azure, method))) {
            let file = tempfile::NamedTempFile::new().unwrap();
            let write = |omitted: &str| {
                let names = method.required.iter().chain(method.optional).filter(|name| **name != omitted);
                let lines: Vec<String> = names.map(|name| format!("{name}=abA=")).collect();
                std::fs::write(file.path(), lines.join("\n") + "\nAZURE_STORAGE_ACCOUNT_NAME=a").unwrap();
            };
            let bucket = CloudBucket {
                service,
                name: "bucket".to_owned(),
                prefix: String::new(),
                credentials: CredentialSource::File(file.path().to_owned()),
                endpoint: Some("http://bucket.invalid".to_owned()),
                region: None,
                ca_file: None,
                encryption: Some("aws:kms".to_owned()),
                kms_key_id: Some("key".to_owned()),
            };
            write("");
            let cloud = CloudStore::new(&bucket).unwrap();
            let first = cloud.store().objects;
            let description = format!("{first:?}");
            assert!(!description.contains("InstanceCredential") && !description.contains("ManagedIdentity"));
            for name in method.required {
                write(name);
                assert!(cloud.reload().unwrap_err().contains(name));
                assert!(Arc::ptr_eq(&first, &cloud.store().objects));
            }
            if let Some(name) = method.optional.first() {
                write(name);
                cloud.reload().unwrap();
                assert!(!Arc::ptr_eq(&first, &cloud.store().objects));
            }
            assert!(CloudStore::new(&CloudBucket { service: StorageService::Gcs, ..bucket }).is_err());
        }
    }
}
