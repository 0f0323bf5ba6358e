//! The users that the variables of Kafka's container images name.
//!
//! As in Bitnami's image, its users are fixed users for PLAIN, and a new cluster stores them for
//! SCRAM. A variable without a password names no user: the image's default passwords are public.

use super::jaas::{self, LoginModule};
use super::{ConfigError, Secret, Settings, Source, images};

pub(super) const USERS: &str = "KAFKA_CLIENT_USERS";
pub(super) const PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";
pub(super) const BROKER_USER: &str = "KAFKA_INTER_BROKER_USER";
pub(super) const BROKER_PASSWORD: &str = "KAFKA_INTER_BROKER_PASSWORD";
pub(super) const CONTROLLER_USER: &str = "KAFKA_CONTROLLER_USER";
pub(super) const CONTROLLER_PASSWORD: &str = "KAFKA_CONTROLLER_PASSWORD";
const DEFAULT_USER: &str = "user";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const BROKER_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
const SCRAM: [&str; 2] = ["SCRAM-SHA-256", "SCRAM-SHA-512"];

/// A user's name and password.
type Login = (String, Secret);

/// One SCRAM credential of a new cluster.
pub struct ImageUser {
    pub name: String,
    pub password: Secret,
    /// `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub mechanism: &'static str,
}

impl Settings {
    /// The SCRAM credentials that the variables ask for. Of two with the same user and mechanism,
    /// the later one counts.
    pub fn image_scram_users(&self) -> Result<Vec<ImageUser>, ConfigError> {
        let enabled = enabled_mechanisms(self);
        let mut users = Vec::new();
        for mechanism in SCRAM.into_iter().filter(|mechanism| enabled.iter().any(|name| name == mechanism)) {
            // In rising order of precedence, which is why the inter-broker mechanism is checked
            // twice.
            let mut logins = Vec::new();
            if self.text(BROKER_MECHANISM) == mechanism {
                logins.extend(broker_login_of_module(self, mechanism));
            }
            logins.extend(clients(self)?);
            if self.text(BROKER_MECHANISM) == mechanism {
                logins.extend(login(self, BROKER_USER, BROKER_PASSWORD, DEFAULT_USER)?);
            }
            if self.text("sasl.mechanism.controller.protocol") == mechanism {
                logins.extend(login(self, CONTROLLER_USER, CONTROLLER_PASSWORD, "controller_user")?);
            }
            users.extend(logins.into_iter().map(|(name, password)| ImageUser { name, password, mechanism }));
        }
        Ok(users)
    }
}

/// The mechanisms of the client listeners. A dedicated controller has none, but creates the users
/// of the brokers whose protocol map it shares.
fn enabled_mechanisms(s: &Settings) -> Vec<String> {
    if s.client_listeners().next().is_some() {
        return s.sasl_mechanisms().into_iter().map(|(_, mechanism)| mechanism).collect();
    }
    let has_sasl = |item: &str| item.split_once(':').is_some_and(|(_, name)| name.to_uppercase().contains("SASL"));
    match s.list("listener.security.protocol.map").any(has_sasl) {
        false => Vec::new(),
        true if s.is_set(MECHANISMS) => s.list(MECHANISMS).map(str::to_owned).collect(),
        true => SCRAM.map(str::to_owned).into(),
    }
}

/// The login in the JAAS config of a container's inter-broker listener. Kafka's brokers need that
/// user to exist, which is why this module may create it. Any other listener's may be a sample.
fn broker_login_of_module(s: &Settings, mechanism: &str) -> Option<Login> {
    if !matches!(s.source(BROKER_MECHANISM), Source::Environment(_)) {
        return None;
    }
    let listener = s.list("inter.broker.listener.name").next().unwrap_or(s.text("security.inter.broker.protocol"));
    s.sasl_mechanisms().iter().find(|(name, enabled)| name.eq_ignore_ascii_case(listener) && enabled == mechanism)?;
    let module = jaas::parse(s.login_module(listener, mechanism)?).ok()?;
    let option = |name: &str| module.options.get(name).map(|value| value.as_str()).filter(|value| !value.is_empty());
    Some((option("username")?.to_owned(), option("password")?.into()))
}

fn login(s: &Settings, user: &str, password: &str, default_user: &str) -> Result<Option<Login>, ConfigError> {
    let name = images::variable(s, user)?.map_or_else(|| default_user.to_owned(), |name| name.expose().to_owned());
    Ok(images::variable(s, password)?.map(|password| (name, password)))
}

fn clients(s: &Settings) -> Result<Vec<Login>, ConfigError> {
    let passwords = images::variable(s, PASSWORDS)?.unwrap_or_default();
    let default_name = if passwords.is_empty() { "" } else { DEFAULT_USER };
    let names = images::variable(s, USERS)?.unwrap_or_else(|| default_name.into());
    if items(&names).count() != items(&passwords).count() {
        return Err(ConfigError::Conflict(format!("{PASSWORDS} must have one password for each user in {USERS}")));
    }
    Ok(items(&names).map(str::to_owned).zip(items(&passwords).map(Secret::from)).collect())
}

fn items(list: &Secret) -> impl Iterator<Item = &str> {
    list.expose().split([',', ';', ' ', '\t', '\n']).filter(|item| !item.is_empty())
}

pub(super) fn has_clients(s: &Settings) -> bool {
    clients(s).is_ok_and(|clients| !clients.is_empty())
}

/// Makes Bitnami's users the fixed users of every PLAIN listener that has no login module.
pub(super) fn apply_plain(s: &mut Settings) -> Result<(), ConfigError> {
    let mechanisms = s.sasl_mechanisms();
    if mechanisms.is_empty() {
        return Ok(());
    }
    let clients = clients(s)?;
    let broker = login(s, BROKER_USER, BROKER_PASSWORD, DEFAULT_USER)?;
    for (listener, mechanism) in mechanisms.iter().filter(|(_, mechanism)| mechanism == "PLAIN") {
        let is_internal =
            listener.eq_ignore_ascii_case(s.list("inter.broker.listener.name").next().unwrap_or("INTERNAL"));
        let mut module = LoginModule::new(jaas::PLAIN);
        for (user, password) in clients.iter().chain(broker.iter().filter(|_| is_internal)) {
            module.options.insert(format!("user_{user}"), password.expose().to_owned().into());
        }
        if !module.options.is_empty() && s.login_module(listener, mechanism).is_none() {
            s.set_login_module(listener, mechanism, &module, Source::Environment(USERS.to_owned()));
        }
    }
    Ok(())
}
