//! The part of a plan that goes to the schema registry.
//!
//! A subject matches its declaration if any of its versions is that schema, because registering it
//! would add nothing. A reference without a version means the declared schema of its subject, or
//! else the latest one.

use crate::Error;
use crate::admin::{Admin, Method, unless};
use crate::change::{Action, Change, Step};
use crate::holding::Desired;
use crate::marks::{ConfigKey, Kind, Mark};
use crate::model::{Located, Schema};
use crate::plan::Planner;
use rookery_api::{SchemaBody, SchemaReference, ScopeSettings, segment};
use rookery_client::ClientError;
use rookery_protocol::error::ErrorCode;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The version in a reference that stands for the subject's latest one.
const LATEST: i32 = -1;
const PAGE_SUBJECTS: usize = 100;

async fn find(admin: &mut impl Admin, method: Method, path: &str) -> Result<Option<Value>, ClientError> {
    unless(ErrorCode::ResourceNotFound, admin.http(method, path).await)
}

fn parse<T: serde::de::DeserializeOwned>(response: Value) -> Result<T, ClientError> {
    serde_json::from_value(response).map_err(|error| ClientError::Invalid(format!("unexpected response: {error}")))
}

/// The latest version of each subject, in all contexts.
pub async fn latest(admin: &mut impl Admin) -> Result<BTreeMap<String, SchemaBody>, Error> {
    let mut all = BTreeMap::new();
    for offset in (0..).step_by(PAGE_SUBJECTS) {
        let path = format!("/schemas?latestOnly=true&subjectPrefix=:*:&offset={offset}&limit={PAGE_SUBJECTS}");
        let page = admin.http(Method::Get, &path).await.and_then(parse::<Vec<SchemaBody>>);
        let page = page.map_err(Error::cannot("list the schemas"))?;
        let is_last = page.len() < PAGE_SUBJECTS;
        all.extend(page.into_iter().map(|body| (body.subject.clone().unwrap_or_default(), body)));
        if is_last {
            break;
        }
    }
    Ok(all)
}

/// The compatibility level of a subject. Without `inherits`, only one that is set on it.
pub async fn level(admin: &mut impl Admin, subject: &str, inherits: bool) -> Result<Option<String>, ClientError> {
    let config = find(admin, Method::Get, &format!("/config/{}?defaultToGlobal={inherits}", segment(subject))).await?;
    Ok(config.and_then(|config| config["compatibilityLevel"].as_str().map(str::to_owned)))
}

/// The compatibility levels that are set, by subject. `None` if the cluster does not list them.
pub async fn own_levels(admin: &mut impl Admin) -> Result<Option<BTreeMap<String, String>>, ClientError> {
    const PATH: &str = "/admin/v1/schemas/settings";
    let mut levels = BTreeMap::new();
    let mut path = PATH.to_owned();
    loop {
        let Some(page) = find(admin, Method::Get, &path).await? else { return Ok(None) };
        let page: Vec<ScopeSettings> = parse(page)?;
        let Some(last) = page.last() else { return Ok(Some(levels)) };
        path = format!("{PATH}?after={}", segment(&last.scope));
        levels.extend(page.into_iter().filter_map(|it| Some((it.scope, it.config?.compatibility_level?))));
    }
}

/// The full name of a referenced subject, which is relative to the context of `referrer`.
pub fn beside(referrer: &str, subject: &str) -> String {
    match referrer.strip_prefix(":.").and_then(|rest| rest.split_once(':')) {
        Some((context, _)) if !subject.starts_with(":.") => format!(":.{context}:{subject}"),
        _ => subject.to_owned(),
    }
}

/// Orders subjects so that each follows those that it refers to. Those in a cycle come last.
fn referenced_first(mut waiting: BTreeMap<&str, Vec<String>>) -> Vec<&str> {
    let mut order = Vec::new();
    loop {
        let is_ready = |(_, needs): &(&&str, &Vec<String>)| !needs.iter().any(|need| waiting.contains_key(&**need));
        let ready: Vec<&str> = waiting.iter().filter(is_ready).map(|(subject, _)| *subject).collect();
        if ready.is_empty() {
            order.extend(waiting.into_keys());
            return order;
        }
        for subject in ready {
            waiting.remove(subject);
            order.push(subject);
        }
    }
}

/// The hash that records who owns a subject's compatibility level.
fn level_mark(subject: &str) -> Mark {
    Mark::named(Kind::Subject, subject).config(ConfigKey::of("compatibility"))
}

impl Planner<'_> {
    pub async fn schemas(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        let declared = &self.declared.schemas;
        if !self.adds() || (declared.is_empty() && !self.reads_held(&[Kind::Subject])) {
            return Ok(());
        }
        let live = latest(admin).await?;
        let mut pruned = BTreeMap::new();
        for (subject, body) in &live {
            let (mark, compatibility_mark) = (Mark::named(Kind::Subject, subject), level_mark(subject));
            let schema = declared.get(subject);
            if self.deletes(mark, &[], Desired::new(schema.is_some(), false), || format!("subject {subject}")) {
                pruned
                    .insert(subject.as_str(), body.references.iter().map(|to| beside(subject, &to.subject)).collect());
                continue;
            }
            let has_level = schema.is_some_and(|schema| schema.value.compatibility.is_some());
            let is_set = has_level
                || (self.ownership.has(compatibility_mark)
                    && level(admin, subject, false)
                        .await
                        .map_err(Error::cannot(format!("read subject {subject}")))?
                        .is_some());
            if is_set
                && self.prunes(compatibility_mark, Desired::new(has_level, false), || {
                    format!("subject {subject}: compatibility")
                })
            {
                let change = Change::new(Action::Update, "subject", subject, Step::ResetCompatibility, None);
                let details = vec!["compatibility -> default".to_owned()];
                self.changes.push(Change { details, releases: vec![compatibility_mark], ..change });
            }
        }
        for subject in referenced_first(pruned).into_iter().rev() {
            let change = Change::new(Action::Delete, "subject", subject, Step::DeleteSubject, None);
            self.changes.push(change.marked(Mark::named(Kind::Subject, subject)));
        }
        let needs = declared.iter().map(|(subject, schema)| {
            (subject.as_str(), schema.value.references.iter().map(|to| beside(subject, &to.subject)).collect())
        });
        let mut comparison = Comparison { live: &live, versions: BTreeMap::new(), changing: BTreeSet::new() };
        for (done, subject) in referenced_first(needs.collect()).into_iter().enumerate() {
            admin.progress("schemas compared", done, declared.len());
            let schema = &declared[subject];
            match comparison.compare(admin, subject, schema).await {
                Ok(change) => self.changes.extend(change),
                Err(error) if error.is_retriable() => {
                    return Err(Error::cannot(format!("read subject {subject}"))(error));
                }
                Err(error) => self.refuse("subject", subject, &schema.place, error),
            }
        }
        Ok(())
    }
}

struct Comparison<'a> {
    live: &'a BTreeMap<String, SchemaBody>,
    /// The version that each declared schema has.
    versions: BTreeMap<String, i32>,
    /// The subjects that get a new version.
    changing: BTreeSet<String>,
}

impl Comparison<'_> {
    async fn compare(
        &mut self,
        admin: &mut impl Admin,
        subject: &str,
        schema: &Located<Schema>,
    ) -> Result<Option<Change>, ClientError> {
        let Schema { format, text, references, compatibility } = &schema.value;
        let mut body =
            SchemaBody { schema: text.clone(), schema_type: Some((*format).to_owned()), ..Default::default() };
        // The registry can neither find nor check a schema whose references it does not have yet.
        let mut awaits_reference = false;
        for reference in references {
            let target = beside(subject, &reference.subject);
            let newest = self.live.get(&target).and_then(|body| body.version);
            let is_changing = self.changing.contains(&target);
            let known = self.versions.get(&target).copied().or(newest).filter(|_| !is_changing);
            let version = reference.version.or(known).unwrap_or(LATEST);
            if newest.is_none() && !is_changing {
                return Err(ClientError::Invalid(format!("it refers to subject {target}, which does not exist")));
            }
            awaits_reference |= is_changing && (version == LATEST || Some(version) > newest);
            body.references.push(SchemaReference {
                name: reference.name.clone(),
                subject: reference.subject.clone(),
                version,
            });
        }
        let path = format!("/subjects/{}", segment(subject));
        let newest = self.live.get(subject);
        let version = match newest {
            Some(newest) if newest.schema == body.schema && newest.references == body.references => newest.version,
            Some(_) if !awaits_reference => {
                let found = find(admin, Method::Post(json!(body)), &path).await?;
                found.map(parse::<SchemaBody>).transpose()?.and_then(|found| found.version)
            }
            _ => None,
        };
        let mut details = Vec::new();
        let mut new_level = None;
        let mut keeps_level = true;
        let mut overwrites = Vec::new();
        if let Some(desired) = *compatibility {
            let own = level(admin, subject, false).await?;
            if own.as_deref() != Some(desired) {
                keeps_level = level(admin, subject, true).await?.as_deref() == Some(desired);
                details.push(format!("compatibility {} -> {desired}", own.as_deref().unwrap_or("default")));
                overwrites.extend(own.map(|_| (level_mark(subject), "its compatibility")));
                new_level = Some(desired);
            }
        }
        if let Some(version) = version {
            self.versions.insert(subject.to_owned(), version);
        } else {
            self.changing.insert(subject.to_owned());
            details.extend(newest.map(|_| "a new version".to_owned()));
            let path = format!("/compatibility{path}/versions?verbose=true");
            let checked = if awaits_reference { None } else { find(admin, Method::Post(json!(body)), &path).await? };
            // The check uses the present level, so it says nothing about a new one.
            if let Some(checked) = checked.filter(|checked| checked["is_compatible"] == false && keeps_level) {
                let reasons = checked["messages"].as_array().into_iter().flatten().filter_map(Value::as_str);
                let reason = reasons.take(1).collect::<String>();
                return Err(ClientError::Invalid(format!("the schema is incompatible: {reason}")));
            }
        }
        if version.is_some() && new_level.is_none() {
            return Ok(None);
        }
        let action = if newest.is_none() { Action::Create } else { Action::Update };
        let step = Step::Register { compatibility: new_level, schema: version.is_none().then(|| Box::new(body)) };
        let change = Change::new(action, "subject", subject, step, Some(&schema.place));
        let claims = Vec::from_iter((new_level.is_some() && overwrites.is_empty()).then(|| level_mark(subject)));
        Ok(Some(Change { details, claims, overwrites, ..change }.marked(Mark::named(Kind::Subject, subject))))
    }
}

pub async fn register(
    admin: &mut impl Admin,
    subject: &str,
    compatibility: Option<&str>,
    schema: Option<&SchemaBody>,
) -> Result<(), ClientError> {
    let subject = segment(subject);
    if let Some(level) = compatibility {
        admin.http(Method::Put(json!({ "compatibility": level })), &format!("/config/{subject}")).await?;
    }
    if let Some(schema) = schema {
        // `expectedSubject` keeps an alias from sending the version to another owner's subject.
        let path = format!("/subjects/{subject}/versions?expectedSubject={subject}");
        admin.http(Method::Post(json!(schema)), &path).await?;
    }
    Ok(())
}

/// Soft-deletes a subject, so that its records can still be decoded.
pub async fn delete(admin: &mut impl Admin, subject: &str) -> Result<(), ClientError> {
    find(admin, Method::Delete, &format!("/subjects/{}", segment(subject))).await.map(drop)
}

pub async fn reset_compatibility(admin: &mut impl Admin, subject: &str) -> Result<(), ClientError> {
    find(admin, Method::Delete, &format!("/config/{}", segment(subject))).await.map(drop)
}
