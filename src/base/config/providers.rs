//! Kafka's config providers (KIP-421): `${provider:key}` and `${provider:path:key}` in a value.
//!
//! The three providers that ship with Kafka are built in. Kafka keeps a reference that it cannot
//! resolve as literal text; here that is an error, unless the setting has no effect or had none in
//! release 0.1.0 (`formerly_ignored`).

use super::{ConfigError, Settings, definitions, file, formerly_ignored, images, properties, renewable, security};
use rookery_raft::image::config_def::{Effect, topic_config_of_broker_config};
use std::path::{Component, Path};

/// Replaces the references in every setting that the node uses, except `skipped`.
pub(super) fn resolve(s: &mut Settings, skipped: &[&str]) -> Result<(), ConfigError> {
    let used = definitions::all()
        .filter(|def| matches!(def.effect, Effect::Does(_)) || topic_config_of_broker_config(def.name).is_some());
    let names = used.map(|def| def.name).filter(|name| !skipped.contains(name));
    let (if_secured, always): (Vec<_>, Vec<_>) = names.partition(|name| security::needs_secured_clients(name));
    resolve_named(s, &always)?;
    if s.secures_clients() {
        images::apply(s)?;
        renewable::keep_references(s);
        resolve_named(s, &if_secured)?;
        resolve_scoped(s)?;
    }
    Ok(())
}

fn resolve_named(s: &mut Settings, names: &[&str]) -> Result<(), ConfigError> {
    for name in names {
        if s.text(name).contains("${") {
            s.provided.insert((*name).to_owned());
        }
        match substitute(s, s.text(name), security::needs_secured_clients(name)) {
            Ok(resolved) => s.replace(name, &resolved),
            Err(why) if formerly_ignored::falls_back(s, name) => {
                formerly_ignored::use_default(s, name, &format!("a reference that does not resolve ({why})"));
            }
            Err(why) => return Err(s.invalid(name, format!("a reference that resolves, but {why}"))),
        }
    }
    Ok(())
}

fn resolve_scoped(s: &mut Settings) -> Result<(), ConfigError> {
    let mut scoped = s.scoped.clone();
    for (key, entry) in scoped.iter_mut().filter(|(_, entry)| matches!(entry.definition.effect, Effect::Does(_))) {
        if entry.value.expose().contains("${") {
            s.provided.insert(key.clone());
        }
        let allows_literals = true;
        let resolved = substitute(s, entry.value.expose(), allows_literals).map_err(|why| {
            // The reason quotes the reference, which may be part of a password.
            let why = if entry.is_password() { "its provider, path or key is not available" } else { &why };
            entry.invalid(key, format!("a reference that resolves, but {why}"))
        })?;
        entry.value = entry.definition.normalize(&resolved).into();
    }
    s.scoped = scoped;
    Ok(())
}

/// Replaces the references in a value. With `allows_literals`, a `${` that names no provider is
/// text, as in a password or a pattern.
pub fn substitute(s: &Settings, mut rest: &str, allows_literals: bool) -> Result<String, String> {
    let mut result = String::new();
    while let Some((before, after)) = rest.split_once("${") {
        if allows_literals && !after.split_once('}').is_some_and(|(reference, _)| reference.contains(':')) {
            result.extend([before, "${"]);
            rest = after;
            continue;
        }
        let (reference, after) = after.split_once('}').ok_or("the closing `}` is missing")?;
        result.extend([before, &look_up(s, reference)?]);
        rest = after;
    }
    Ok(result + rest)
}

fn look_up(s: &Settings, reference: &str) -> Result<String, String> {
    let (provider, rest) = reference.split_once(':').ok_or("it names no provider, as in ${env:NAME}")?;
    let (path, key) = rest.split_once(':').unwrap_or(("", rest));
    if !s.list("config.providers").any(|declared| declared == provider) {
        return Err(format!("config.providers does not list `{provider}`"));
    }
    let option = |name: &str| s.provider_option(&format!("config.providers.{provider}.{name}"));
    let class = option("class").ok_or_else(|| format!("config.providers.{provider}.class is not set"))?;
    let read = |path: &Path| {
        let is_under = |allowed: &str| !allowed.trim().is_empty() && path.starts_with(allowed.trim());
        let leaves = path.components().any(|part| part == Component::ParentDir);
        if option("param.allowed.paths").is_some_and(|allowed| leaves || !allowed.split(',').any(is_under)) {
            return Err(format!("{} is outside the provider's allowed.paths", path.display()));
        }
        file::read_text(path).map_err(|error| format!("{} cannot be read: {error}", path.display()))
    };
    match class.rsplit('.').next() {
        Some("EnvVarConfigProvider") => {
            let pattern = option("param.allowlist.pattern").unwrap_or(".*");
            let allowed = regex_lite::Regex::new(&format!("^(?:{pattern})$"));
            if !allowed.map_err(|error| format!("the provider's allowlist.pattern is invalid: {error}"))?.is_match(key)
            {
                return Err(format!("{key} does not match the provider's allowlist.pattern"));
            }
            std::env::var(key).map_err(|_| format!("environment variable {key} is not set, or is not UTF-8"))
        }
        Some("FileConfigProvider") => {
            let found = properties::parse(&read(Path::new(path))?).into_iter().rfind(|(name, _)| name == key);
            found.map(|(_, value)| value).ok_or_else(|| format!("{path} has no key `{key}`"))
        }
        Some("DirectoryConfigProvider") => Ok(read(&Path::new(path).join(key))?.trim_end().to_owned()),
        _ => Err(format!(
            "{class} is not supported, only EnvVarConfigProvider, FileConfigProvider and DirectoryConfigProvider"
        )),
    }
}
