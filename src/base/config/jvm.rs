//! The system properties (`-DNAME=VALUE`) that Kafka's scripts would pass to the JVM.
//!
//! The JAAS file and the default truststore become settings, and Kafka's allow lists are checked.
//! A property that restricts TLS in another way is refused. All others are ignored.

use super::jaas::{self, JaasFile, LoginModule};
use super::{ConfigError, Secret, Settings, Source, image_users, images, properties, read_text, unenforced};
use std::collections::BTreeMap;
use std::path::Path;

/// The environment variables that hold JVM options, in rising order of precedence.
pub(super) const VARIABLES: &[&str] = &[
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];

const JAAS_FILE: &str = "java.security.auth.login.config";
const SECURITY_FILE: &str = "java.security.properties";
/// Stands in for the options of a file that cannot be read.
const UNREADABLE: &str = "@";
const TRUSTSTORE: &str = "ssl.truststore.location";
const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

const REVOCATION: &str = "name the revocation lists in ssl.crl.location";
const ALGORITHMS: &str = "restrict TLS with ssl.enabled.protocols and ssl.cipher.suites";
const PROVIDERS: &str = "there are no Java providers and no FIPS mode";

/// The beginnings of the properties that restrict TLS, each with a hint. `jdk.tls.*.protocols` is
/// not among them, because Kafka overrides it with `ssl.enabled.protocols`.
const TLS_RESTRICTIONS: &[(&str, &str)] = &[
    ("com.sun.net.ssl.checkRevocation", REVOCATION),
    ("com.sun.security.enableCRLDP", REVOCATION),
    ("ocsp.enable", REVOCATION),
    ("jdk.certpath.disabledAlgorithms", ALGORITHMS),
    ("jdk.disabled.namedCurves", ALGORITHMS),
    ("jdk.tls.client.SignatureSchemes", ALGORITHMS),
    ("jdk.tls.client.cipherSuites", ALGORITHMS),
    ("jdk.tls.disabledAlgorithms", ALGORITHMS),
    ("jdk.tls.namedGroups", ALGORITHMS),
    ("jdk.tls.server.SignatureSchemes", ALGORITHMS),
    ("jdk.tls.server.cipherSuites", ALGORITHMS),
    ("com.redhat.fips", PROVIDERS),
    ("org.bouncycastle.fips.approved_only", PROVIDERS),
    ("security.provider.", PROVIDERS),
];

/// Each property's value, and the variable that set it.
#[derive(Default)]
pub struct JvmProperties(BTreeMap<String, (Secret, &'static str)>);

impl JvmProperties {
    /// `get` returns an environment variable.
    pub fn new(get: impl Fn(&str) -> Option<String>) -> Self {
        let mut properties = BTreeMap::new();
        for variable in VARIABLES {
            for word in words(&get(variable).unwrap_or_default()).into_iter().flat_map(expand_file) {
                if let Some(property) = word.strip_prefix("-D") {
                    let (name, value) = property.split_once('=').unwrap_or((property, ""));
                    properties.insert(name.to_owned(), (value.into(), *variable));
                }
            }
        }
        Self(properties)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|(value, _)| value.expose())
    }

    fn variable(&self, name: &str) -> &'static str {
        self.0.get(name).map_or("KAFKA_OPTS", |(_, variable)| variable)
    }

    fn describe(&self, name: &str) -> String {
        format!("-D{name} in {}", self.variable(name))
    }

    /// The file that a property names. Java takes a path or a URL, and a second `=` before either.
    fn path(&self, name: &str) -> Option<&Path> {
        let value = self.get(name)?.trim_start_matches('=');
        let path = value.strip_prefix("file://").or_else(|| value.strip_prefix("file:")).unwrap_or(value);
        (!path.is_empty()).then(|| Path::new(path))
    }

    fn read_jaas(&self, path: &Path) -> Result<JaasFile, String> {
        let text = read_text(path).map(Secret::from);
        text.and_then(|text| JaasFile::parse(text.expose()))
            .map_err(|why| format!("JAAS file {} ({JAAS_FILE}): {why}", path.display()))
    }

    /// The `sasl.jaas.config` that the JAAS file gives a client.
    pub fn client_login(&self, mechanism: &str) -> Result<Option<Secret>, String> {
        let Some(path) = self.path(JAAS_FILE) else { return Ok(None) };
        let file = self.read_jaas(path)?;
        let Some(modules) = file.entry("KafkaClient") else {
            // OAUTHBEARER can take all its options from other settings.
            return match jaas::class_of(mechanism) {
                None | Some(jaas::OAUTH) => Ok(None),
                Some(_) => Err(format!("JAAS file {} ({JAAS_FILE}) has no entry KafkaClient", path.display())),
            };
        };
        // A Java client takes its password from any module.
        let own = modules.iter().find(|module| Some(module.class.as_str()) == jaas::class_of(mechanism));
        own.or(modules.first()).map(|module| self.expanded(module).map(|module| module.text())).transpose()
    }

    /// Replaces each `${NAME}` in the module's options by that system property.
    fn expanded(&self, module: &LoginModule) -> Result<LoginModule, String> {
        let mut result = LoginModule::new(&module.class);
        for (name, value) in &module.options {
            let mut rest = value.as_str();
            let expanded = result.options.entry(name.clone()).or_default();
            while let Some((before, after)) = rest.split_once("${")
                && let Some((property, after)) = after.split_once('}')
            {
                let value = if property == "/" { Some("/") } else { self.get(property) };
                let missing = || format!("JAAS option {name} refers to a system property that KAFKA_OPTS does not set");
                expanded.extend([before, value.ok_or_else(missing)?]);
                rest = after;
            }
            expanded.push_str(rest);
        }
        Ok(result)
    }

    /// The JVM's default truststore as `ssl.truststore.*` settings. It replaces the public CAs.
    pub fn truststore(&self) -> Vec<(&'static str, &str)> {
        let names =
            [(TRUSTSTORE, "javax.net.ssl.trustStore"), ("ssl.truststore.password", "javax.net.ssl.trustStorePassword")];
        names.into_iter().map_while(|(setting, property)| Some((setting, self.get(property)?))).collect()
    }

    /// Refuses the restrictions of TLS, also in the file that overrides `java.security`.
    pub fn check_tls(&self) -> Result<(), String> {
        if let Some(file) = self.get(UNREADABLE) {
            return Err(format!("{file} in {} cannot be read, and may restrict TLS", self.variable(UNREADABLE)));
        }
        let check = |name: &str, value: &str, place: String| {
            let restriction = TLS_RESTRICTIONS.iter().find(|(start, _)| name.starts_with(start));
            match restriction.filter(|_| unenforced::is_on(value)) {
                Some((_, hint)) => Err(unenforced::message(&place, hint)),
                None => Ok(()),
            }
        };
        self.0.iter().try_for_each(|(name, (value, _))| check(name, value.expose(), self.describe(name)))?;
        let Some(path) = self.path(SECURITY_FILE) else { return Ok(()) };
        let text = read_text(path).map_err(|why| format!("{}: {why}", self.describe(SECURITY_FILE)))?;
        properties::parse(&text)
            .iter()
            .try_for_each(|(name, value)| check(name, value, format!("{name} in {}", path.display())))
    }

    /// Checks `item` against one of Kafka's allow lists or deny lists, if that is set.
    fn check_list(&self, list: &str, item: &str, what: &str) -> Result<(), String> {
        let name = format!("org.apache.kafka.{list}");
        let is_listed = self.get(&name).map(|items| items.split(',').any(|listed| listed.trim() == item));
        // Fails if a deny list has the item, or an allow list lacks it.
        if is_listed == Some(list.starts_with("disallowed")) {
            return Err(format!("{} does not allow {what}", self.describe(&name)));
        }
        Ok(())
    }

    /// Checks the URL in `setting` against the allowed OAuth endpoints.
    pub fn check_url(&self, setting: &str, url: &str) -> Result<(), String> {
        self.check_list("sasl.oauthbearer.allowed.urls", url, setting)
    }

    /// Checks the declared config providers against the allowed ones.
    pub fn check_providers(&self, s: &Settings) -> Result<(), String> {
        s.list("config.providers")
            .filter_map(|provider| s.provider_option(&format!("config.providers.{provider}.class")))
            .try_for_each(|class| self.check_list("automatic.config.providers", class, class))
    }

    fn check_node(&self, s: &Settings) -> Result<(), String> {
        const MANAGER: &str = "java.security.manager";
        if self.get(MANAGER).is_some_and(|value| !["allow", "disallow"].contains(&value)) {
            return Err(unenforced::message(
                &self.describe(MANAGER),
                "confine the process with systemd or a container",
            ));
        }
        self.check_providers(s)?;
        let mut uses_tls = s.serves_tls();
        for (listener, mechanism) in s.sasl_mechanisms() {
            if let Some(class) = jaas::class_of(&mechanism) {
                self.check_list("allowed.login.modules", class, class)?;
                self.check_list("disallowed.login.modules", class, class)?;
            }
            if mechanism == "OAUTHBEARER" {
                let url = s.listener(&listener).mechanism(&mechanism).text(JWKS_URL);
                self.check_url(JWKS_URL, url)?;
                uses_tls |= url.starts_with("https:");
            }
        }
        if uses_tls { self.check_tls() } else { Ok(()) }
    }

    /// Takes a listener's login module from the JAAS file. As in Kafka, a prefixed
    /// `sasl.jaas.config` takes precedence over the entry `LISTENER.KafkaServer`, and that over
    /// `KafkaServer`.
    fn apply_jaas_file(&self, s: &mut Settings, listener: &str, mechanism: &str) -> Result<(), String> {
        let path = self.path(JAAS_FILE).filter(|path| !images::supplies_jaas_file(s, path));
        let path = path.map(Path::to_owned).or_else(|| images::jaas_file(s));
        let (Some(path), Some(class), None) = (path, jaas::class_of(mechanism), s.login_module(listener, mechanism))
        else {
            return Ok(());
        };
        let file = self.read_jaas(&path)?;
        let own = format!("{}.KafkaServer", listener.to_lowercase());
        let Some(modules) = file.entry(&own).or_else(|| file.entry("KafkaServer")) else {
            if !image_users::has_clients(s) {
                let path = path.display();
                s.warn(format!("JAAS file {path} has no entry {own} or KafkaServer, so it defines no users"));
            }
            return Ok(());
        };
        if let Some(custom) = modules.iter().find(|module| !module.is_standard()) {
            let place = format!("login module {} in {}", custom.class, path.display());
            return Err(unenforced::message(&place, unenforced::NO_JVM));
        }
        let mut merged = LoginModule::new(class);
        // The first module that has an option wins.
        for module in modules.iter().rev().filter(|module| module.class == class) {
            merged.options.extend(self.expanded(module)?.options);
        }
        s.set_login_module(listener, mechanism, &merged, Source::File(path.display().to_string()));
        Ok(())
    }

    /// Adds the JVM's truststore to the OAUTHBEARER login module, unless that names its own. The
    /// module's options configure the connection to the JWKS endpoint.
    fn apply_truststore(&self, s: &mut Settings, listener: &str) {
        let truststore = self.truststore();
        let text = s.login_module(listener, "OAUTHBEARER");
        // The SASL server reports an invalid module.
        if let Ok(mut module) = text.map_or_else(|| Ok(LoginModule::new(jaas::OAUTH)), jaas::parse)
            && !truststore.is_empty()
            && !module.options.keys().any(|name| names_truststore(name))
        {
            module
                .options
                .extend(truststore.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned().into())));
            let source = Source::Environment(self.variable("javax.net.ssl.trustStore").to_owned());
            s.set_login_module(listener, "OAUTHBEARER", &module, source);
        }
    }
}

/// Whether a client setting of this name selects the trusted certificates.
pub fn names_truststore(name: &str) -> bool {
    [TRUSTSTORE, "ssl.truststore.certificates", "ssl.ca.location"].contains(&name)
}

/// Applies the properties to a node that secures clients.
pub(super) fn apply(s: &mut Settings) -> Result<(), ConfigError> {
    let mut variables: BTreeMap<&str, Secret> = BTreeMap::new();
    for name in VARIABLES {
        variables.extend(images::variable(s, name)?.map(|value| (*name, value)));
    }
    let jvm = JvmProperties::new(|name| variables.get(name).map(|value| value.expose().to_owned()));
    jvm.check_node(s).map_err(ConfigError::Conflict)?;
    for (listener, mechanism) in s.sasl_mechanisms() {
        jvm.apply_jaas_file(s, &listener, &mechanism).map_err(ConfigError::Conflict)?;
        if mechanism == "OAUTHBEARER" {
            jvm.apply_truststore(s, &listener);
            if jvm.get("https.proxyHost").is_some() && !s.is_set("oauth.proxy.url") {
                s.warn("-Dhttps.proxyHost is ignored: set oauth.proxy.url for the JWKS endpoint".to_owned());
            }
        }
    }
    Ok(())
}

/// Replaces `@FILE` by the options in that file.
fn expand_file(word: String) -> Vec<String> {
    let path = word.strip_prefix('@').or_else(|| word.strip_prefix("-XX:VMOptionsFile="));
    match path.map(|path| read_text(Path::new(path))) {
        Some(Ok(text)) => text.lines().filter(|line| !line.trim_start().starts_with('#')).flat_map(words).collect(),
        Some(Err(_)) => vec![format!("-D{UNREADABLE}={word}")],
        None => vec![word],
    }
}

/// Splits at white space. Quotes group only around a whole option or a whole value: elsewhere they
/// may be part of a password.
fn words(mut rest: &str) -> Vec<String> {
    let mut words = Vec::new();
    while let Some(word) = rest.split_whitespace().next() {
        rest = rest.trim_start();
        let quoted = word.find(['"', '\'']).filter(|at| *at == 0 || word[..*at].ends_with('='));
        let quoted = quoted.and_then(|at| Some((&word[..at], rest[at + 1..].split_once(&word[at..=at])?)));
        let (name, (value, after)) = quoted.unwrap_or((word, ("", &rest[word.len()..])));
        // Compose and env files keep the quotes around a whole list of options.
        if name.is_empty() && value.contains(" -") {
            words.extend(value.split_whitespace().map(str::to_owned));
        } else {
            words.push(format!("{name}{value}"));
        }
        rest = after;
    }
    words
}
