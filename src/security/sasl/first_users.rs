//! The SCRAM users that the settings give a new cluster: those of `bootstrap.scram.users`, and
//! those in the variables of Kafka's images.
//!
//! The setting has the syntax of `kafka-storage format --add-scram` (KIP-900), in which no value
//! can hold a comma. Errors never quote it.

use super::Mechanism;
use super::scram::{self, ITERATIONS_MIN, ScramKeys};
use base64::prelude::{BASE64_STANDARD, Engine};
use parking_lot::Mutex;
use rookery_base::config::{ConfigError, Secret, Settings};
use rookery_raft::controller::security_control::{SCRAM_ITERATIONS, ScramUser};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::{ScramMechanism, UserScramCredential};
use std::collections::{BTreeMap, BTreeSet};
use zeroize::Zeroizing;

const SETTING: &str = "bootstrap.scram.users";
const SYNTAX: &str = "the form MECHANISM=[name=NAME,password=PASSWORD], with SCRAM-SHA-256 or SCRAM-SHA-512";

#[derive(PartialEq)]
enum Password {
    Clear(Secret),
    Salted(Zeroizing<Vec<u8>>),
}

/// What the settings say about one credential.
struct Declared {
    password: Password,
    salt: Option<Vec<u8>>,
    iterations: i32,
}

impl Declared {
    fn keys(&self, mechanism: ScramMechanism, salt: &[u8], iterations: i32) -> ScramKeys {
        match &self.password {
            Password::Salted(salted) => ScramKeys::new(mechanism, salted),
            Password::Clear(text) => {
                let salted =
                    scram::salted_password(mechanism, text.expose().as_bytes(), salt, iterations.unsigned_abs());
                ScramKeys::new(mechanism, &salted)
            }
        }
    }
}

#[derive(Default)]
pub struct FirstUsers {
    users: BTreeMap<String, BTreeMap<ScramMechanism, Declared>>,
    /// The stored keys of the credentials that [`Self::compare`] has found to be as declared.
    confirmed: Mutex<BTreeSet<Vec<u8>>>,
}

impl FirstUsers {
    /// Of two credentials with the same user and mechanism, the later one counts, as in Kafka.
    pub(super) fn new(settings: &Settings) -> Result<Self, ConfigError> {
        let mut all = Self::default();
        for user in settings.image_scram_users()? {
            let mechanism = scram_mechanism(user.mechanism).expect("an image's user has a SCRAM mechanism");
            let declared =
                Declared { password: Password::Clear(user.password), salt: None, iterations: ITERATIONS_MIN };
            all.users.entry(user.name).or_default().insert(mechanism, declared);
        }
        let text = settings.node().secret(SETTING).map_or("", Secret::expose);
        for (index, item) in items(text).into_iter().enumerate() {
            let invalid = |what| settings.node().invalid(SETTING, format!("credential {} to have {what}", index + 1));
            let (name, mechanism, declared) = parse(item).map_err(invalid)?;
            all.users.entry(name.to_owned()).or_default().insert(mechanism, declared);
        }
        Ok(all)
    }

    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// Derives the credentials. Blocks.
    pub fn derive(&self) -> Vec<ScramUser> {
        let mut users = Vec::new();
        for (name, of_user) in &self.users {
            // A common salt marks a pair, so that a new password for one invalidates both.
            let is_pair = matches!(Vec::from_iter(of_user.values())[..], [a, b] if a.password == b.password);
            let common = is_pair.then(scram::random_salt);
            let credentials = of_user.iter().map(|(&mechanism, declared)| {
                let salt = declared.salt.clone().or_else(|| common.clone()).unwrap_or_else(scram::random_salt);
                let iterations = declared.iterations;
                let ScramKeys { stored_key, server_key, .. } = declared.keys(mechanism, &salt, iterations);
                UserScramCredential { user: name.clone(), mechanism, salt, stored_key, server_key, iterations }
            });
            users.push(ScramUser { name: name.clone(), credentials: credentials.collect(), is_pair });
        }
        users
    }

    /// Returns the users that cannot log in as the settings say. Blocks.
    pub fn compare(&self, image: &MetadataImage) -> BTreeSet<String> {
        let mut differing = BTreeSet::new();
        for (name, of_user) in &self.users {
            for (&mechanism, declared) in of_user {
                let is_declared = |stored: &UserScramCredential| {
                    declared.keys(mechanism, &stored.salt, stored.iterations).has_stored_key(&stored.stored_key)
                };
                match image.scram.credential(name, mechanism).filter(|stored| is_declared(stored)) {
                    Some(stored) => self.confirmed.lock().insert(stored.stored_key.clone()),
                    None => differing.insert(name.clone()),
                };
            }
        }
        differing
    }

    pub(super) fn has_confirmed(&self, credential: &UserScramCredential) -> bool {
        self.confirmed.lock().contains(&credential.stored_key)
    }
}

fn scram_mechanism(name: &str) -> Option<ScramMechanism> {
    Mechanism::from_name(name)?.scram()
}

/// Splits at each comma before a mechanism. No option's name begins like one.
fn items(text: &str) -> Vec<&str> {
    let commas = text.match_indices(',').map(|(at, _)| at);
    let ends = commas.filter(|at| text[at + 1..].trim_start().starts_with("SCRAM-")).chain([text.len()]);
    let mut start = 0;
    let items = ends.map(|end| text[std::mem::replace(&mut start, end + 1)..end].trim());
    items.filter(|item| !item.is_empty()).collect()
}

/// The error says what the item must have.
fn parse(item: &str) -> Result<(&str, ScramMechanism, Declared), String> {
    let (mechanism, options) = item.strip_suffix(']').and_then(|item| item.split_once("=[")).ok_or(SYNTAX)?;
    let mechanism = scram_mechanism(mechanism).ok_or(SYNTAX)?;
    let mut values = BTreeMap::new();
    for option in options.split(',') {
        let (name, value) = option.split_once('=').ok_or("no comma within a value")?;
        let unquoted = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
        values.insert(name.trim(), unquoted.unwrap_or(value));
    }
    let mut take = |name: &str| values.remove(name).filter(|value| !value.is_empty());
    let decode = |text: &str| BASE64_STANDARD.decode(text).map_err(|_| "its salt and saltedpassword in base64");
    let name = take("name").ok_or("a name")?;
    let salt = take("salt").map(decode).transpose()?;
    let iterations = take("iterations").map_or(Some(ITERATIONS_MIN), |text| text.parse().ok());
    let iterations = iterations
        .filter(|count| SCRAM_ITERATIONS.contains(count))
        .ok_or_else(|| format!("{} to {} iterations", SCRAM_ITERATIONS.start(), SCRAM_ITERATIONS.end()))?;
    let password = match (take("password"), take("saltedpassword")) {
        (Some(text), _) => Password::Clear(text.into()),
        (None, Some(text)) if salt.is_some() => Password::Salted(decode(text)?.into()),
        _ => return Err("a password, or a saltedpassword with its salt".to_owned()),
    };
    if matches!(&password, Password::Salted(salted) if salted.len() != scram::key_bytes(mechanism)) {
        return Err(format!("a saltedpassword of {} bytes", scram::key_bytes(mechanism)));
    }
    if !values.is_empty() {
        return Err("only the options name, password, iterations, salt and saltedpassword".to_owned());
    }
    Ok((name, mechanism, Declared { password, salt, iterations }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn derive(text: &str) -> Result<Vec<ScramUser>, String> {
        let users = FirstUsers::new(&Settings::of(&[(SETTING, text)]));
        users.map(|users| users.derive()).map_err(|error| error.to_string())
    }

    #[test]
    fn each_form_of_kafkas_option_gives_the_credential_of_its_password() {
        let salted = scram::salted_password(ScramMechanism::Sha256, b"c", b"salt", 8192);
        let users = derive(&format!(
            "SCRAM-SHA-512=[name=\"a\",password=\"p]=\"], SCRAM-SHA-256=[name=a,password=p]=],\
             SCRAM-SHA-256=[name=b,password=1],SCRAM-SHA-512=[name=b,password=2],\
             SCRAM-SHA-256=[name=c,iterations=8192,salt=c2FsdA==,saltedpassword={}]",
            BASE64_STANDARD.encode(salted.as_slice())
        ));
        let users = users.unwrap();
        assert!(users.iter().all(|user| user.check().is_ok()));
        let credentials = Vec::from_iter(users.iter().flat_map(|user| &user.credentials));
        assert_eq!(credentials.len(), 5);
        for (stored, password) in credentials.iter().zip(["p]=", "p]=", "1", "2", "c"]) {
            let salt = stored.salt.clone();
            let expected = scram::new_credential(&stored.user, stored.mechanism, password, salt, stored.iterations);
            assert!(**stored == expected);
        }
        assert_eq!([0, 2].map(|at| credentials[at].salt == credentials[at + 1].salt), [true, false]);
    }

    #[test]
    fn an_invalid_credential_is_refused_without_showing_its_password() {
        for (item, cause) in [
            ("SCRAM-SHA-1=[name=a,password=hunter2]", "the form"),
            ("SCRAM-SHA-256=[name=a,password=hunter2", "the form"),
            ("SCRAM-SHA-256=[password=hunter2]", "a name"),
            ("SCRAM-SHA-256=[name=a,password=a,hunter2]", "no comma"),
            ("SCRAM-SHA-256=[name=a,password=a,hunter2=b]", "only the options"),
            ("SCRAM-SHA-256=[name=a,password=]", "a password"),
            ("SCRAM-SHA-256=[name=a,password=hunter2,iterations=1]", "4096 to 16384 iterations"),
            ("SCRAM-SHA-256=[name=a,salt=AAAA,saltedpassword=hunter22]", "a saltedpassword of 32 bytes"),
        ] {
            let error = derive(&format!("SCRAM-SHA-256=[name=b,password=b],{item}")).unwrap_err();
            assert!(error.contains(&format!("credential 2 to have {cause}")) && !error.contains("hunter"), "{error}");
        }
    }
}
