//! The TLS and SASL variables that the start scripts of Kafka's container images turn into
//! settings: those of Apache and Confluent, which are the same, and those of Bitnami.
//!
//! A variable overrides the config file, and yields to flags and `ROOKERY_*` variables. An image's
//! defaults apply only to settings that are not set. No default password is taken over.
//!
//! With any of Bitnami's variables, including `KAFKA_CFG_*`, SASL listeners offer PLAIN and SCRAM
//! by default. A `KAFKA_TLS_CLIENT_AUTH` that weakens a file's `ssl.client.auth` stops the start.

use super::image_users::{BROKER_PASSWORD, BROKER_USER, CONTROLLER_PASSWORD, CONTROLLER_USER, PASSWORDS, USERS};
use super::{ConfigError, Secret, Settings, Source, read_text, unenforced};
use std::path::{Path, PathBuf};

const APACHE_SECRETS: &str = "/etc/kafka/secrets";
/// Each variable names a file in [`APACHE_SECRETS`].
const APACHE: &[(&str, &str)] = &[
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

const KEYSTORES: [&str; 3] = ["ssl.keystore.location", "ssl.keystore.key", "ssl.key.location"];

const CLIENT_AUTH: &str = "KAFKA_TLS_CLIENT_AUTH";
const MOUNTED: &str = "KAFKA_MOUNTED_CONF_DIR";
const PASSWORD: &str = "KAFKA_CERTIFICATE_PASSWORD";
const STORE_TYPE: &str = "KAFKA_TLS_TYPE";
const TRUSTSTORE: &str = "KAFKA_TLS_TRUSTSTORE_FILE";
const BITNAMI_CONFIG: &str = "/opt/bitnami/kafka/config";
const BITNAMI_JAAS: &str = "kafka_jaas.conf";
const BITNAMI: &[&str] =
    &[CLIENT_AUTH, MOUNTED, PASSWORD, STORE_TYPE, TRUSTSTORE, USERS, PASSWORDS, BROKER_USER, BROKER_PASSWORD];

/// Whether this module reads the variable, which therefore names no setting.
pub(super) fn is_image_variable(variable: &str) -> bool {
    APACHE.iter().any(|(name, _)| *name == variable)
        || is_bitnami_variable(variable)
        || [CONTROLLER_USER, CONTROLLER_PASSWORD].contains(&variable.trim_end_matches("_FILE"))
        || variable == "KAFKA_CFG_SASL_ENABLED_MECHANISMS_FILE"
}

fn is_bitnami_variable(variable: &str) -> bool {
    BITNAMI.contains(&variable)
        || variable.strip_suffix("_FILE").is_some_and(|name| BITNAMI.contains(&name))
        || client_auth_listener(variable).is_some()
}

fn client_auth_listener(variable: &str) -> Option<&str> {
    variable.strip_prefix("KAFKA_TLS_")?.strip_suffix("_CLIENT_AUTH")
}

fn is_bitnami(s: &Settings) -> bool {
    s.variables.keys().any(|name| name.starts_with("KAFKA_CFG_") || is_bitnami_variable(name))
}

/// A variable that is not empty. As in Bitnami's image, `NAME_FILE` names a file with its value.
pub(super) fn variable(s: &Settings, name: &str) -> Result<Option<Secret>, ConfigError> {
    let indirect = format!("{name}_FILE");
    let value = match s.variables.get(&indirect) {
        Some(path) => Some(read_value(&indirect, Path::new(path.expose()))?),
        None => s.variables.get(name).cloned(),
    };
    Ok(value.filter(|value| !value.is_empty()))
}

/// Reads the value in the file that `variable` names. The error omits the path, in case the
/// variable holds the password itself.
fn read_value(variable: &str, path: &Path) -> Result<Secret, ConfigError> {
    let failed = |why| ConfigError::Conflict(format!("the file that {variable} names cannot be read: {why}"));
    let text = Secret::from(read_text(path).map_err(failed)?);
    Ok(text.expose().trim_end_matches('\n').into())
}

/// Sets `key`, unless a flag, a `KAFKA_CFG_*` or a `ROOKERY_*` variable has set it.
fn supply(s: &mut Settings, key: &str, value: &str, variable: &str) -> Result<(), ConfigError> {
    match s.source_of(key) {
        Source::Flag(_) => Ok(()),
        Source::Environment(other) if other.starts_with("KAFKA_CFG_") || other.starts_with("ROOKERY_") => Ok(()),
        _ => s.set(key, value, Source::Environment(variable.to_owned())),
    }
}

/// Sets the stores, `ssl.client.auth` and the mechanisms. The listeners must be resolved, and the
/// references in the security settings are resolved afterwards.
pub(super) fn apply(s: &mut Settings) -> Result<(), ConfigError> {
    if s.serves_tls() {
        apache_stores(s)?;
    }
    if !is_bitnami(s) {
        return Ok(());
    }
    bitnami_client_auth(s)?;
    if s.serves_tls() {
        bitnami_stores(s)?;
    }
    const MECHANISMS: &str = "KAFKA_CFG_SASL_ENABLED_MECHANISMS";
    if let Some(mechanisms) = variable(s, MECHANISMS)? {
        supply(s, "sasl.enabled.mechanisms", mechanisms.expose(), MECHANISMS)?;
    } else if !s.is_set("sasl.enabled.mechanisms") {
        s.replace("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
    }
    Ok(())
}

/// Refuses required certificates on a broker without TLS, and warns of variables without effect.
pub(super) fn check_unused(s: &mut Settings) -> Result<(), ConfigError> {
    let has_tls = s.named_listeners().any(|(_, protocol)| unenforced::has_tls(protocol));
    if !has_tls && s.client_listeners().next().is_some() {
        let own = s.variables.keys().map(String::as_str).filter(|name| client_auth_listener(name).is_some());
        for name in own.chain([CLIENT_AUTH]) {
            if variable(s, name)?.is_some_and(|value| value.expose().eq_ignore_ascii_case("required")) {
                let hint = "listener.security.protocol.map gives no listener TLS";
                return Err(ConfigError::Conflict(unenforced::message(name, hint)));
            }
        }
    }
    let names =
        s.variables.keys().map(String::as_str).filter(|name| is_image_variable(name)).collect::<Vec<_>>().join(", ");
    if !names.is_empty() && !s.secures_clients() {
        s.warn(format!("no listener is secured, so these variables have no effect: {names}"));
    }
    Ok(())
}

/// Sets the stores from the variables of Apache's image. Where its script reads a variable, that
/// overrides `KAFKA_SSL_KEYSTORE_LOCATION` and the like. Elsewhere the variable is only a default,
/// and its file need not exist.
fn apache_stores(s: &mut Settings) -> Result<(), ConfigError> {
    let reads_keystore = s.text("advertised.listeners").contains("SSL://");
    let reads_truststore = reads_keystore && ["required", "requested"].contains(&s.text("ssl.client.auth"));
    for (name, setting) in APACHE {
        let Some(file) = s.variables.get(*name) else { continue };
        let path = Path::new(APACHE_SECRETS).join(file.expose());
        let is_read = if setting.contains("truststore") { reads_truststore } else { reads_keystore };
        let applies = match s.source(setting) {
            Source::Default => is_read || path.exists(),
            Source::File(_) => is_read,
            Source::Environment(other) => is_read && other.starts_with("KAFKA_"),
            Source::Flag(_) => false,
        };
        if applies {
            let is_password = setting.ends_with("password");
            let value = if is_password { read_value(name, &path)? } else { path.display().to_string().into() };
            s.set(setting, value.expose(), Source::Environment((*name).to_owned()))?;
        } else if !s.is_set(setting) {
            s.warn(format!("{name} is ignored: it names no file in {APACHE_SECRETS}"));
        }
    }
    Ok(())
}

/// A file in one of Bitnami's two config directories, if it exists.
fn bitnami_file(s: &Settings, name: &str) -> Option<PathBuf> {
    let mounted = s.variables.get(MOUNTED).map_or("/bitnami/kafka/config", Secret::expose);
    let paths = [mounted, BITNAMI_CONFIG].map(|directory| Path::new(directory).join(name));
    // A file that may not be read gets an error when it is opened.
    paths.into_iter().find(|path| path.try_exists().unwrap_or(true))
}

/// The JAAS file that Bitnami's image uses without `KAFKA_OPTS`.
pub(super) fn jaas_file(s: &Settings) -> Option<PathBuf> {
    is_bitnami(s).then(|| bitnami_file(s, BITNAMI_JAAS)).flatten()
}

/// Whether Bitnami's image would copy or generate this JAAS file, so that it need not exist.
pub(super) fn supplies_jaas_file(s: &Settings, path: &Path) -> bool {
    is_bitnami(s) && path == Path::new(BITNAMI_CONFIG).join(BITNAMI_JAAS)
}

fn bitnami_stores(s: &mut Settings) -> Result<(), ConfigError> {
    let format = variable(s, STORE_TYPE)?.map_or_else(|| "jks".to_owned(), |name| name.expose().to_lowercase());
    if !["jks", "pem"].contains(&format.as_str()) {
        return Err(ConfigError::Conflict(format!("{STORE_TYPE} must be JKS or PEM")));
    }
    if let Some(password) = variable(s, PASSWORD)? {
        supply(s, "ssl.key.password", password.expose(), PASSWORD)?;
        if format == "jks" {
            supply(s, "ssl.keystore.password", password.expose(), PASSWORD)?;
            supply(s, "ssl.truststore.password", password.expose(), PASSWORD)?;
        }
    }
    if !s.is_set("ssl.truststore.certificates") {
        const LOCATION: &str = "ssl.truststore.location";
        let mounted = bitnami_file(s, &format!("certs/kafka.truststore.{format}"));
        if let Some(path) = variable(s, TRUSTSTORE)? {
            supply(s, LOCATION, path.expose(), TRUSTSTORE)?;
        } else if let Some(path) = mounted.filter(|_| !s.is_set(LOCATION)) {
            supply(s, LOCATION, &path.to_string_lossy(), STORE_TYPE)?;
        }
    }
    let has_keystore = KEYSTORES.iter().any(|name| s.is_set(name));
    match bitnami_file(s, &format!("certs/kafka.keystore.{format}")).filter(|_| !has_keystore) {
        Some(path) if format == "pem" => {
            supply(s, "ssl.key.location", &path.with_extension("key").to_string_lossy(), STORE_TYPE)?;
            supply(s, "ssl.certificate.location", &path.to_string_lossy(), STORE_TYPE)
        }
        Some(path) => supply(s, "ssl.keystore.location", &path.to_string_lossy(), STORE_TYPE),
        None => Ok(()),
    }
}

/// Like [`supply`], but a leftover variable must not weaken what another source asks for.
fn supply_client_auth(s: &mut Settings, key: &str, value: &str, variable: &str) -> Result<(), ConfigError> {
    let strength = |s: &Settings| {
        let value = s.value_of(key)?;
        ["none", "requested", "required"].iter().position(|level| level.eq_ignore_ascii_case(value))
    };
    let before = strength(s);
    let source = s.source_of(key).clone();
    supply(s, key, value, variable)?;
    if strength(s) < before {
        return Err(ConfigError::Conflict(format!("{variable} would weaken {key} ({source}): remove one of them")));
    }
    Ok(())
}

/// Sets `ssl.client.auth` from Bitnami's variables. That image requires certificates by default.
fn bitnami_client_auth(s: &mut Settings) -> Result<(), ConfigError> {
    const SETTING: &str = "ssl.client.auth";
    if let Some(value) = variable(s, CLIENT_AUTH)? {
        supply_client_auth(s, SETTING, value.expose(), CLIENT_AUTH)?;
    } else if !s.is_set(SETTING) && s.listener_protocols().any(|protocol| protocol == super::SecurityProtocol::Ssl) {
        s.replace(SETTING, "required");
        s.warn(format!("{SETTING} defaults to `required`, as in Bitnami's image; {CLIENT_AUTH}=none turns that off"));
    }
    for (name, value) in s.variables.clone() {
        if let Some(listener) = client_auth_listener(&name) {
            supply_client_auth(
                s,
                &format!("listener.name.{}.{SETTING}", listener.to_lowercase()),
                value.expose(),
                &name,
            )?;
        }
    }
    Ok(())
}
