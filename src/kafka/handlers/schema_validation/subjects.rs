//! Decides whether a schema id belongs to a topic. Soft-deleted versions count, because running
//! producers have cached their ids.

use super::BatchCheck;
use super::disclosure::QuotedSchema;
use super::inspectors::Resolution;
use super::rules::{Mode, Strategy};
use rookery_base::fairness::Tenant;
use rookery_registry::{Catalog, Deleted, RegistryError, State, StoredSchema, Subject, Workload};
use rookery_schema::wire::{Part, SchemaId};
use rookery_schema::{Format, Schema};
use std::sync::Arc;

/// The most subject versions of one schema id that are compared with its Protobuf message names.
const USES_MAX: usize = 1000;

impl BatchCheck<'_> {
    /// Looks up a schema id. It is invalid only once the registry has caught up, which it does once
    /// per request.
    pub(super) async fn resolve(
        &mut self,
        part: Part,
        strategy: Strategy,
        id: SchemaId,
    ) -> Result<Resolution, RegistryError> {
        let validator = self.validator;
        if let Some(catalog) = validator.registry.local() {
            let resolution = self.resolve_in(catalog, part, strategy, id).await?;
            if !matches!(resolution, Resolution::Invalid(_)) {
                return Ok(resolution);
            }
        }
        let caught_up = match self.caught_up.take() {
            Some(caught_up) => caught_up,
            None => Box::new(Box::pin(validator.catch_up()).await),
        };
        let catalog = Result::clone(self.caught_up.insert(caught_up))?;
        self.resolve_in(catalog, part, strategy, id).await
    }

    async fn resolve_in(
        &mut self,
        catalog: Arc<Catalog>,
        part: Part,
        strategy: Strategy,
        id: SchemaId,
    ) -> Result<Resolution, RegistryError> {
        let found = self.find(&catalog.read(), part, strategy, id);
        let stored = match found {
            Ok(_) if strategy == Strategy::Topic && self.rules.mode == Mode::Ids => return Ok(Resolution::Valid),
            Ok(stored) => stored,
            Err(why) => return Ok(Resolution::Invalid(why)),
        };
        self.quoted.push(QuotedSchema { catalog: catalog.clone(), stored: stored.clone() });
        let parsed = match catalog.cached(&stored) {
            Some(parsed) => parsed,
            None => {
                let catalog = catalog.clone();
                let stored = stored.clone();
                let parse = move || catalog.parsed(&stored);
                let tenant = self.access.map_or_else(|| Tenant::topic(&self.topic.name), |access| access.tenant());
                Box::pin(self.validator.registry.compute(Workload::Records, tenant, parse)).await?
            }
        };
        let parsed = parsed.map_err(|error| format!("schema {id} cannot be parsed: {error}"));
        if strategy != Strategy::Topic {
            let check = |schema: Arc<Schema>| self.check_record_name(&catalog.read(), strategy, &stored, &schema);
            if let Err(why) = parsed.clone().and_then(check) {
                return Ok(Resolution::Invalid(why));
            }
        }
        Ok(if self.rules.mode == Mode::Ids { Resolution::Valid } else { Resolution::Parsed(parsed) })
    }

    /// Looks up the schema of `id`. With the topic name strategy, it also checks the subject.
    fn find(&self, state: &State, part: Part, strategy: Strategy, id: SchemaId) -> Result<Arc<StoredSchema>, String> {
        // A GUID also finds the schemas of other contexts.
        let in_context = |context: &str| state.schema(context, id).filter(|found| found.context() == context).cloned();
        if strategy != Strategy::Topic {
            let context = Subject::new(self.context, "");
            return in_context(context.context()).ok_or_else(|| format!("schema {id} is not registered"));
        }
        let subject = state.resolve_alias(&Subject::new(self.context, &[&*self.topic.name, part.name()].join("-")));
        let stored = in_context(subject.context()).filter(|found| state.has_schema(&subject, found, Deleted::Include));
        stored.ok_or_else(|| format!("schema {id} is not registered under subject {subject}"))
    }

    /// Checks that the schema is registered under the subject of its record name. For Protobuf, the
    /// name of any of its messages will do.
    fn check_record_name(
        &self,
        state: &State,
        strategy: Strategy,
        stored: &StoredSchema,
        schema: &Schema,
    ) -> Result<(), String> {
        let id = stored.id;
        let prefix = if strategy == Strategy::Record { String::new() } else { format!("{}-", self.topic.name) };
        let name = schema.record_name(&[0]).ok_or_else(|| format!("schema {id} has no record name for its subject"))?;
        let subject = state.resolve_alias(&Subject::new(self.context, &format!("{prefix}{name}")));
        if state.has_schema(&subject, stored, Deleted::Include) {
            return Ok(());
        }
        let is_message = |name: &str| {
            schema
                .message_indexes(Some(name))
                .is_ok_and(|indexes| schema.record_name(&indexes).as_deref() == Some(name))
        };
        let mut uses = state.uses(stored, Deleted::Include).take(USES_MAX);
        if stored.format == Format::Protobuf
            && uses.any(|version| version.subject.name().strip_prefix(&prefix).is_some_and(is_message))
        {
            return Ok(());
        }
        Err(format!("schema {id} is not registered under subject {subject}"))
    }
}
