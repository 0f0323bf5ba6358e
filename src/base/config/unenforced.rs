//! Refuses settings that ask for a protection that this node would not enforce. A *restriction* is
//! a setting without which a node still starts, but admits more.
//!
//! | kind | example |
//! |---|---|
//! | a Java plugin | `create.topic.policy.class.name` |
//! | a feature of Kafka or of a vendor that is missing here | `enable.fips` |
//! | a rule that only the metadata can hold | `topic.rules.max.partitions` |
//! | a restriction under a wrong name | `ssl.client.authentication` |
//! | a restriction with a prefix that matches nothing | `listener.name.TYPO.ssl.client.auth` |
//!
//! A setting that only grants access or holds a credential is never refused here: ignoring it
//! admits no additional client. Nor is a wrong name or prefix where the right one would change
//! nothing. `jvm` checks system properties, and the TLS and SASL servers their plugins.

use super::sources::variable_of;
use super::{ConfigError, Scope, SecurityProtocol, Settings, Source, definitions, scope};
use rookery_raft::controller::topic_rules;

pub(super) const NO_JVM: &str = "Java classes and providers cannot be loaded";
const AUTHORIZER: &str = "authorizer.class.name";
const CLIENT_AUTH: &str = "ssl.client.auth";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const OAUTH: &str = "sasl.oauthbearer.";
const CONFLUENT_AUTHORIZER: &str = "io.confluent.kafka.security.authorizer.ConfluentServerAuthorizer";

const PLUGINS: &[(&str, &str)] = &[
    ("create.topic.policy.class.name", "policies, only the `topic.rules.*` configs of the cluster"),
    ("alter.config.policy.class.name", "policies, only the `topic.rules.*` configs of the cluster"),
    ("client.quota.callback.class", "a plugin's quotas, only those of `rookery quota`"),
];

/// The accepted values of `principal.builder.class`. Strimzi's builder differs from Kafka's only
/// with Strimzi's callback handlers, which are refused.
const PRINCIPAL_BUILDERS: &[&str] = &[
    "",
    "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
    "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder",
];

/// The JDK's own key and trust managers. Any other comes from a provider, such as SPIFFE's.
const JDK_MANAGERS: &[&str] = &["", "pkix", "sunpkix", "sunx509", "newsunx509", "x509", "x.509"];

/// The settings without which a node still starts, but admits more.
const RESTRICTIONS: &[&str] = &[
    "audit.log.data.access",
    "audit.log.enable",
    AUTHORIZER,
    "cluster.secret",
    "cluster.secret.file",
    "connections.max.reauth.ms",
    "http.authentication",
    "http.oidc.issuer",
    "http.ssl.enable",
    "listener.security.protocol.map",
    "peer.security",
    MECHANISMS,
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "security.inter.broker.protocol",
    "ssl.cipher.suites",
    CLIENT_AUTH,
    "ssl.crl.location",
    "ssl.enabled.protocols",
    "ssl.principal.mapping.rules",
];

/// Prefixes of names that mean one of the [`RESTRICTIONS`] but are too far from it for a typo.
const SYNONYMS: &[(&str, &str)] = &[
    ("authorizer.class", AUTHORIZER),
    ("cluster.secret", "cluster.secret.file"),
    ("confluent.security.event.logger.enable", "audit.log.enable"),
    ("http.auth", "http.authentication"),
    ("http.tls.enable", "http.ssl.enable"),
    ("ssl.client.auth", CLIENT_AUTH),
];

pub(super) fn is_restriction(name: &str) -> bool {
    RESTRICTIONS.contains(&name)
}

pub(super) fn is_on(value: &str) -> bool {
    !["", "0", "false", "no", "none", "off", "plaintext"].contains(&value.trim().to_lowercase().as_str())
}

pub(super) fn message(place: &str, hint: &str) -> String {
    format!("{place} asks for a protection that would not be enforced: {hint}. Remove it to continue")
}

fn refusal(name: &str, source: &Source, hint: &str) -> ConfigError {
    ConfigError::Conflict(message(&format!("{name} ({source})"), hint))
}

/// Checks a setting that a command with TLS has no use for, in Java's or librdkafka's spelling.
pub fn check_client_setting(name: &str, value: &str, place: &str) -> Result<(), String> {
    let is_refused = match name {
        "security.providers" | "ssl.curves.list" | "ssl.providers" | "ssl.sigalgs.list" => true,
        "ssl.ca.pem" => return Err(message(place, "use ssl.truststore.certificates")),
        "ssl.engine.factory.class" => value != "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory",
        "ssl.provider" => value != "SunJSSE",
        "ssl.trustmanager.algorithm" => !JDK_MANAGERS.contains(&value.to_lowercase().as_str()),
        _ => false,
    };
    if is_refused && is_on(value) { Err(message(place, "it configures another TLS library")) } else { Ok(()) }
}

pub(super) fn check(s: &mut Settings) -> Result<(), ConfigError> {
    check_plugins(s)?;
    check_topic_rules(s)?;
    replace_confluent_authorizer(s)?;
    for (name, (value, source)) in s.ignored.iter().filter(|(name, _)| is_printable(name)) {
        let hint = listener_limit(s, name, value.expose());
        if let Some(hint) =
            hint.or_else(|| is_on(value.expose()).then(|| unknown_restriction(s, name, value.expose())).flatten())
        {
            return Err(refusal(name, source, &hint));
        }
    }
    if s.secures_clients() {
        check_prefixes(s)?;
        warn_of_idle_settings(s);
    }
    Ok(())
}

/// Whether an error may quote this name. A malformed line may be part of a password or a key.
fn is_printable(name: &str) -> bool {
    name.len() <= 150 && name.contains('.') && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

fn check_plugins(s: &Settings) -> Result<(), ConfigError> {
    if let Some((name, what)) = PLUGINS.iter().find(|(name, _)| !s.text(name).is_empty()) {
        let expected = format!("no value: this version does not enforce {what}. Remove the setting to accept that");
        return Err(s.invalid(name, expected));
    }
    if s.secures_clients() && !s.text("security.providers").is_empty() {
        return Err(s.invalid("security.providers", format!("no value: {NO_JVM}")));
    }
    for (listener, protocol) in s.named_listeners() {
        const BUILDER: &str = "principal.builder.class";
        let scope = s.listener(listener);
        if s.secures_clients() && !PRINCIPAL_BUILDERS.contains(&scope.text(BUILDER)) {
            return Err(scope.invalid(BUILDER, format!("no value: {NO_JVM}; use ssl.principal.mapping.rules")));
        }
        for name in ["ssl.keymanager.algorithm", "ssl.trustmanager.algorithm"] {
            if has_tls(protocol) && !JDK_MANAGERS.contains(&scope.text(name).to_lowercase().as_str()) {
                return Err(scope.invalid(name, format!("PKIX or SunX509: {NO_JVM}")));
            }
        }
    }
    Ok(())
}

/// Refuses `topic.rules.*` in a node's settings. The controller reads the rules from the metadata,
/// so that a failover cannot change them.
fn check_topic_rules(s: &Settings) -> Result<(), ConfigError> {
    let mut rules = definitions::all().filter(|def| def.name.starts_with(topic_rules::PREFIX));
    rules.find(|def| s.text(def.name) != def.default).map_or(Ok(()), |def| {
        Err(s.invalid(def.name, "no value: set rules for the whole cluster, with `rookery config set broker all`"))
    })
}

pub(super) fn has_tls(protocol: SecurityProtocol) -> bool {
    matches!(protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
}

/// Replaces Confluent's authorizer, or refuses it. With only its ACL provider and without groups,
/// it decides as the standard authorizer does.
fn replace_confluent_authorizer(s: &mut Settings) -> Result<(), ConfigError> {
    if s.text(AUTHORIZER) != CONFLUENT_AUTHORIZER {
        return Ok(());
    }
    for (name, (value, source)) in s.ignored.iter().filter(|(name, _)| is_printable(name)) {
        let is_acl = |provider: &str| ["ACL", "KRAFT_ACL", "ZK_ACL"].contains(&provider.trim());
        let needs_more = match name.as_str() {
            "confluent.authorizer.access.rule.providers" => !value.expose().split(',').all(is_acl),
            "confluent.authorizer.group.provider" => true,
            _ => name.starts_with("ldap."),
        };
        if needs_more && is_on(value.expose()) {
            return Err(refusal(name, source, "replace role bindings and groups with ACLs for users"));
        }
    }
    s.replace(AUTHORIZER, "standard");
    s.warn("the standard authorizer replaces ConfluentServerAuthorizer; it writes no audit topic".to_owned());
    Ok(())
}

/// A hint if `key` is a client listener's own connection limit that would not be met. It is met
/// only if the node's limit is as low.
fn listener_limit(s: &Settings, key: &str, value: &str) -> Option<String> {
    let rest = key.strip_prefix("listener.name.")?;
    let limit = ["max.connections", "max.connection.creation.rate"].into_iter().find(|limit| {
        s.client_listeners().any(|(listener, _)| rest.eq_ignore_ascii_case(&format!("{listener}.{limit}")))
    })?;
    let is_met = value.trim().parse::<i64>().is_ok_and(|own| s.number::<i64>(limit).is_ok_and(|node| node <= own));
    (!is_met).then(|| format!("set {limit}, which covers all listeners"))
}

/// What to do about an unknown name that looks like a restriction.
fn unknown_restriction(s: &Settings, key: &str, value: &str) -> Option<String> {
    if key.starts_with("zookeeper.") || key.starts_with("config.providers.") {
        return None;
    }
    let has_word = |words: &[&str]| key.split('.').any(|word| words.contains(&word));
    if has_word(&["fips"]) {
        return Some("there is no FIPS mode".to_owned());
    }
    if has_word(&["crl", "crls", "ocsp", "revocation"]) && s.serves_tls() {
        return Some("name the revocation lists in ssl.crl.location".to_owned());
    }
    // Other prefixes belong to embedded clients, such as a metrics reporter's.
    let has_prefix = key.starts_with("listener") || key.starts_with("http.");
    let starts = key.match_indices('.').map(|(at, _)| at + 1).filter(|_| has_prefix);
    std::iter::once(0).chain(starts).find_map(|at| {
        let (prefix, name) = key.split_at(at);
        let synonym = SYNONYMS.iter().find(|(start, _)| name.starts_with(start) && !is_restriction(name));
        let synonym = synonym.map(|(_, meant)| *meant);
        let is_missing = |name: &str| prefix.starts_with("http.") || would_restrict(s, name, value);
        let names_claim = name
            .strip_prefix(OAUTH)
            .is_some_and(|rest| ["expected.", "required.", "valid."].iter().any(|start| rest.starts_with(start)));
        if names_claim && definitions::nearest(name).is_none() {
            let hint = "only a token's issuer and audience are checked, as in Kafka; restrict its user with ACLs";
            return is_missing("sasl.oauthbearer.expected.issuer").then(|| hint.to_owned());
        }
        // librdkafka's `ssl.ca.location` is no typo of `ssl.crl.location`.
        let closest = definitions::similar(name).first().copied();
        let closest = closest.filter(|meant| is_restriction(meant) && !meant.contains(".crl."));
        // A short listener name is not part of a typo.
        let meant = synonym.or(closest).filter(|meant| at == 0 || name.get(..2) == meant.get(..2))?;
        let full = format!("{prefix}{meant}");
        if s.value_of(&full).is_some_and(|set| set.eq_ignore_ascii_case(value.trim())) || !is_missing(meant) {
            None
        } else if at > 0 && scope::unprefixed_setting(&full).is_none() {
            Some(format!("{meant} does not take this prefix"))
        } else if full == key {
            Some(format!("the name is {full}, or {}", variable_of(&full)))
        } else if synonym.is_some() || definitions::nearest(name) == Some(meant) {
            Some(format!("the setting is named {full}"))
        } else {
            Some(format!("no setting has this name, and the closest is {full}"))
        }
    })
}

/// Whether one of the [`RESTRICTIONS`] could turn more clients away if all listeners had this
/// value.
fn would_restrict(s: &Settings, name: &str, value: &str) -> bool {
    let differs = |scope: &Scope<'_>| !scope.text(name).eq_ignore_ascii_case(value.trim());
    let mechanisms = s.sasl_mechanisms();
    if name == MECHANISMS {
        let is_listed = |mechanism: &str| value.split(',').any(|item| item.trim().eq_ignore_ascii_case(mechanism));
        mechanisms.iter().any(|(_, mechanism)| !is_listed(mechanism))
    } else if name.starts_with(OAUTH) || name == "connections.max.reauth.ms" {
        let used = mechanisms.iter().filter(|(_, mechanism)| !name.starts_with(OAUTH) || mechanism == "OAUTHBEARER");
        let http = s.http().mechanism("OAUTHBEARER");
        let http = Some(http).filter(|http| name.starts_with(OAUTH) && http.overrides_any(OAUTH));
        let mut scopes = used.map(|(listener, mechanism)| s.listener(listener).mechanism(mechanism)).chain(http);
        scopes.any(|scope| differs(&scope))
    } else if name.starts_with("ssl.") {
        s.text("http.ssl.enable") == "true"
            || s.client_listeners().filter(|(_, protocol)| has_tls(*protocol)).any(|(listener, protocol)| {
                let scope = s.listener(listener);
                let needs_prefix = name == CLIENT_AUTH && protocol == SecurityProtocol::SaslSsl;
                differs(&scope) || (needs_prefix && !scope.is_prefixed(name))
            })
    } else if name == "security.inter.broker.protocol" {
        ["SSL", "TLS", "SASL"].iter().any(|protection| value.to_uppercase().contains(protection))
    } else {
        true
    }
}

/// Refuses security settings whose prefix matches nothing. Nodes may share a file, so a listener
/// also exists if only the protocol map names it.
fn check_prefixes(s: &Settings) -> Result<(), ConfigError> {
    let mapped = s.list("listener.security.protocol.map").filter_map(|item| Some(item.split_once(':')?.0.trim()));
    let own = s.named_listeners().map(|(name, _)| name);
    let listeners: Vec<_> = mapped.chain(own).chain(s.list("controller.listener.names")).collect();
    let exists = |name: &str| listeners.iter().any(|listener| listener.eq_ignore_ascii_case(name));
    for (key, entry) in s.scoped.iter().filter(|(_, entry)| is_on(entry.value.expose())) {
        let name = entry.definition.name;
        let middle = key.strip_prefix("http.").and_then(|rest| rest.strip_suffix(name)?.strip_suffix('.'));
        if middle.is_some_and(|middle| name.starts_with("ssl.") || super::jaas::class_of(middle).is_none()) {
            return Err(refusal(key, &entry.source, &format!("{name} does not take this prefix")));
        }
        let prefix = key.strip_prefix("listener.name.").and_then(|rest| rest.strip_suffix(name)?.strip_suffix('.'));
        let Some(prefix) = prefix.filter(|_| is_restriction(name) && s.client_listeners().next().is_some()) else {
            continue;
        };
        let is_mechanism = |name: &str| name == "gssapi" || super::jaas::class_of(name).is_some();
        let is_for_mechanism =
            prefix.rsplit_once('.').is_some_and(|(listener, last)| exists(listener) && is_mechanism(last));
        let is_read = exists(prefix) || (is_for_mechanism && !name.starts_with("ssl."));
        if !is_read && would_restrict(s, name, entry.value.expose()) {
            return Err(refusal(key, &entry.source, &format!("no listener is named {prefix}")));
        }
    }
    for (listener, _) in s.client_listeners().filter(|(_, protocol)| !has_tls(*protocol)) {
        let scope = s.listener(listener);
        if scope.is_prefixed(CLIENT_AUTH) && scope.text(CLIENT_AUTH).eq_ignore_ascii_case("required") {
            return Err(scope.invalid(CLIENT_AUTH, format!("`none`, because listener {listener} does not use TLS")));
        }
    }
    Ok(())
}

/// Warns of settings without effect. They are not refused, because Kafka does not enforce them
/// either, and many working configs have them.
fn warn_of_idle_settings(s: &mut Settings) {
    let mut warnings = Vec::new();
    if s.is_set(CLIENT_AUTH) && s.text(CLIENT_AUTH).eq_ignore_ascii_case("required") {
        for (listener, protocol) in s.client_listeners() {
            if protocol == SecurityProtocol::SaslSsl && !s.listener(listener).is_prefixed(CLIENT_AUTH) {
                let key = format!("listener.name.{}.{CLIENT_AUTH}", listener.to_lowercase());
                warnings.push(format!("as in Kafka, listener {listener} requires a certificate only with {key}"));
            }
        }
    }
    if s.text(AUTHORIZER).is_empty() && (s.is_set("super.users") || s.is_set("allow.everyone.if.no.acl.found")) {
        warnings.push(format!("super.users and allow.everyone.if.no.acl.found have no effect without {AUTHORIZER}"));
    }
    warnings.into_iter().for_each(|warning| s.warn(warning));
}
