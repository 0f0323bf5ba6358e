//! [`RegistryCall`]: the steps that the schema registry's routes share.

use super::access;
use super::dialect::UrlContext;
use super::parameters::{Rendering, SubjectPrefix};
use crate::extract::Path;
use crate::memory::Memory;
use crate::problem::JSON;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use percent_encoding::percent_decode_str;
use rookery_api::{SchemaBody, SchemaMode};
use rookery_raft::record::AclOperation;
use rookery_registry::{Catalog, Change, Code, DEFAULT_CONTEXT, Outcome, StoredSchema, Subject, Version, Workload};
use rookery_schema::Format;
use rookery_security::audit::AuditOutcome;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The decoded parameters in a path. Those that the route lacks are empty.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub struct PathNames {
    subject: String,
    pub version: String,
    pub id: String,
    pub guid: String,
    pub context: String,
}

/// One request to the registry. Routes take it as an extractor.
#[derive(Clone)]
pub struct RegistryCall {
    pub caller: Caller,
    pub path: PathNames,
    /// From the prefix `/contexts/NAME`.
    url_context: Option<String>,
    memory: Memory,
}

impl FromRequestParts<Api> for RegistryCall {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Problem> {
        let caller = Caller::from_request_parts(parts, api).await?;
        let Path(path) = Path::<PathNames>::from_request_parts(parts, api).await?;
        let decode = |context: &UrlContext| percent_decode_str(&context.0).decode_utf8().map(String::from);
        let url_context = parts.extensions.get::<UrlContext>().map(decode).transpose();
        let url_context = url_context.map_err(|_| Problem::bad_request("the context is not valid UTF-8"))?;
        Ok(Self { caller, path, url_context, memory: api.memory.clone() })
    }
}

impl RegistryCall {
    /// Parses a subject. One that names no context is in that of the URL.
    pub fn qualify(&self, subject: &str) -> Subject {
        Subject::parse_in(self.url_context.as_deref().unwrap_or(DEFAULT_CONTEXT), subject)
    }

    /// The subject in the path, or else the context.
    pub fn scope(&self) -> Subject {
        self.qualify(&self.path.subject)
    }

    pub fn version(&self) -> Result<Version, Problem> {
        Ok(Version::parse(&self.path.version)?)
    }

    /// The subject prefix that a list selects. Below `/contexts/NAME`, a list of all contexts has
    /// only that one.
    pub fn prefix(&self, query: &SubjectPrefix) -> String {
        let prefix = query.subject_prefix.as_deref().unwrap_or(":*:");
        match self.url_context {
            Some(_) => self.qualify(prefix.strip_prefix(":*:").unwrap_or(prefix)).to_string(),
            None => prefix.to_owned(),
        }
    }

    /// This node's copy of the registry's state, once it has caught up with `_schemas`.
    pub async fn current(&self) -> Result<Arc<Catalog>, Problem> {
        Ok(self.caller.schemas()?.current().await?)
    }

    /// The subject that the path stands for. With an alias, `operation` must be allowed on both.
    pub fn resolve(&self, catalog: &Catalog, operation: AclOperation) -> Result<Subject, Problem> {
        let named = self.scope();
        let subject = catalog.read().resolve_alias(&named);
        access::authorize(&self.caller, operation, &named)?;
        if subject != named {
            access::authorize(&self.caller, operation, &subject)?;
        }
        Ok(subject)
    }

    /// Runs `work` outside the threads that serve clients.
    pub async fn compute<T: Send + 'static>(
        &self,
        catalog: &Arc<Catalog>,
        work: impl FnOnce(&Self, &Catalog) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let call = self.clone();
        let catalog = catalog.clone();
        self.caller.schemas()?.compute(Workload::Schemas, (&self.caller).into(), move || work(&call, &catalog)).await?
    }

    /// Serializes an array within the caller's share of memory. Many versions can share one large
    /// text, so the size of the state does not bound it.
    pub fn list(&self, items: impl IntoIterator<Item = impl Serialize>) -> Result<Response, Problem> {
        let mut held = self.memory.hold_for((&self.caller).into());
        let bytes_max = self.memory.list_bytes_max();
        let mut json = vec![b'['];
        for (index, item) in items.into_iter().enumerate() {
            json.extend((index > 0).then_some(b','));
            serde_json::to_writer(&mut json, &item).map_err(|error| Code::Internal.error(error.to_string()))?;
            if json.len() > bytes_max {
                return Err(Problem::bad_request(format!("the list exceeds {bytes_max} bytes: use offset and limit")));
            }
            held.grow_to(json.len())?;
        }
        json.push(b']');
        json.shrink_to_fit();
        // From here on, the middleware counts the response.
        Ok(([(header::CONTENT_TYPE, JSON)], json).into_response())
    }

    /// Applies `rendering` to the `body` of `schema`. Most formats need no parsing.
    pub async fn render(
        &self,
        catalog: &Arc<Catalog>,
        schema: Arc<StoredSchema>,
        mut body: SchemaBody,
        rendering: Rendering,
    ) -> Result<SchemaBody, Problem> {
        if rendering.reference_format.eq_ignore_ascii_case("qualified") {
            for reference in &mut body.references {
                reference.subject = Subject::parse_in(schema.context(), &reference.subject).to_string();
            }
        }
        let format = rendering.format.to_ascii_lowercase();
        if matches!((schema.format, format.as_str()), (Format::Avro, "resolved") | (Format::Protobuf, "serialized")) {
            let catalog = catalog.clone();
            let print = move || catalog.parsed(&schema).map(|parsed| parsed.formatted(&format));
            // Consumers wait for this, so it must not queue behind lists and compatibility tests.
            let text = self.caller.schemas()?.compute(Workload::Records, (&self.caller).into(), print).await??;
            body.schema = text.unwrap_or(body.schema);
        }
        Ok(body)
    }

    /// Makes an authorized change and audits it. `detail` must not quote a schema or a rule.
    pub async fn change(&self, scope: &Subject, detail: &str, change: Change) -> Result<Outcome, Problem> {
        let audit = &self.caller.security()?.audit;
        let identity = self.caller.identity();
        let resource = match scope.is_context() {
            true => format!("SchemaContext:{}", scope.context()),
            false => format!("Subject:{scope}"),
        };
        audit.pace(identity.principal.as_str(), resource.len() + detail.len()).await;
        let entry = audit.begin_changes(identity.actor(), self.caller.route(), [(resource.as_str(), detail)]);
        let mut entry = entry.map_err(|error| Problem::unavailable(error.to_string()))?;
        let result = self.caller.schemas()?.change((&self.caller).into(), change).await;
        match &result {
            Ok(outcome) => {
                entry.add_detail(0, &audit_detail(outcome));
                entry.finish(None);
            }
            Err(error) => {
                // After a server error, such as a timeout, the change may have been applied.
                let outcome = if error.status() >= 500 { AuditOutcome::Unknown } else { AuditOutcome::Failure };
                entry.set_outcome(0, outcome, &format!("{:?}", error.code));
            }
        }
        Ok(result?)
    }
}

fn audit_detail(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Registered(schema) => {
            format!("version={} id={}", schema.version.unwrap_or_default(), schema.id.unwrap_or_default())
        }
        Outcome::Imported(counts) => format!("imported={} unchanged={}", counts.imported, counts.unchanged),
        Outcome::DeletedVersion(version) => format!("deleted=[{version}]"),
        Outcome::DeletedSubject(versions) => format!("deleted={versions:?}"),
        Outcome::DeletedContext | Outcome::Config(_) | Outcome::Mode(_) => String::new(),
    }
}

pub fn respond(outcome: Outcome) -> Response {
    match outcome {
        Outcome::Registered(schema) => Json(schema).into_response(),
        Outcome::Imported(counts) => Json(counts).into_response(),
        Outcome::DeletedVersion(version) => Json(version).into_response(),
        Outcome::DeletedSubject(versions) => Json(versions).into_response(),
        Outcome::DeletedContext => StatusCode::NO_CONTENT.into_response(),
        Outcome::Config(config) => Json(config).into_response(),
        Outcome::Mode(mode) => Json(SchemaMode { mode: mode.name().to_owned() }).into_response(),
    }
}
