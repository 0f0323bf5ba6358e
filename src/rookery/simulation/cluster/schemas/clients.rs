//! The registry's clients, and the checks of what they see.
//!
//! | check | what must hold |
//! |---|---|
//! | `schema_id` | an id that was ever acknowledged or served never has another schema |
//! | `schema_version` | after a barrier, a version is between its acknowledged and its requested stage |
//! | `schema_error` | a valid request fails only with 503 |
//!
//! Every schema is unique. A client abandons one after an error, so its stage never goes back.
//!
//! A version's *stage* is live, soft-deleted or hard-deleted. At a *barrier*, a node catches up
//! with the leader of `_schemas`.

use parking_lot::Mutex;
use rookery_api::SchemaBody;
use rookery_base::fairness::Tenant;
use rookery_registry::{Catalog, Change, Code, Deleted, Outcome, Registry, RegistryError, Subject, Version};
use rookery_testing::invariants::Violation;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const PAUSE: Duration = Duration::from_millis(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Live,
    SoftDeleted,
    HardDeleted,
}

/// The stage of each subject, version number and id.
pub(super) type Stages = BTreeMap<(Subject, i32, i32), Stage>;

#[derive(Default)]
pub(super) struct Model {
    /// A run that loses records resets this to what must survive.
    pub acknowledged: Stages,
    pub violation: Option<Violation>,
    requested: Stages,
    texts: BTreeMap<i32, String>,
    last_field: u64,
}

impl Model {
    fn fail(&mut self, check: &'static str, what: String) {
        self.violation.get_or_insert(Violation::new(check, what));
    }

    fn see_id(&mut self, id: i32, text: &str) {
        let known = self.texts.entry(id).or_insert_with(|| text.to_owned());
        if known.as_str() != text {
            let what = format!("id {id} was {known}, and is now {text}");
            self.fail("schema_id", what);
        }
    }

    /// Checks the ids of a node's schemas, and returns the stage of each version that it lists.
    pub fn see_catalog(&mut self, catalog: &Catalog) -> Stages {
        let state = catalog.read();
        let mut stages = Stages::new();
        for subject in state.subjects("", Deleted::Include) {
            for version in state.versions(subject, Deleted::Include).expect("the subject is listed") {
                let id = version.schema.id;
                self.see_id(id, &version.schema.text);
                self.see_id(id, state.find_schema(id, None).map_or("missing", |served| &*served.text));
                let stage = if version.deleted { Stage::SoftDeleted } else { Stage::Live };
                stages.insert((subject.clone(), version.version, id), stage);
            }
        }
        stages
    }
}

/// Runs inside one node. Its methods return `None` after an error.
pub(super) struct Client {
    pub at: usize,
    pub registry: Arc<Registry>,
    pub model: Arc<Mutex<Model>>,
}

impl Client {
    pub async fn keep_writing(self) {
        for stage in [Stage::HardDeleted, Stage::Live, Stage::SoftDeleted].into_iter().cycle() {
            self.write(stage).await;
            sleep(PAUSE * 2).await;
        }
    }

    pub async fn keep_reading(self) {
        loop {
            self.read().await;
            sleep(PAUSE).await;
        }
    }

    /// Registers a new schema, and deletes it up to `last`.
    pub async fn write(&self, last: Stage) -> Option<()> {
        // A hard deletion frees its version number, so only a client's own subject has deletions.
        let subject = Subject::parse(&if last == Stage::Live { "shared".to_owned() } else { self.at.to_string() });
        let schema = Box::new(SchemaBody { schema: self.new_schema(), ..SchemaBody::default() });
        let result = self
            .registry
            .change(Tenant::default(), Change::Register { subject: subject.clone(), schema, normalize: false })
            .await;
        let Outcome::Registered(body) = self.accept(result)? else { panic!("the outcome is of another change") };
        let (number, id) = body.version.zip(body.id).expect("a registration returns both");
        let key = (subject.clone(), number, id);
        self.model.lock().see_id(id, &body.schema);
        self.model.lock().acknowledged.insert(key.clone(), Stage::Live);
        for stage in [Stage::SoftDeleted, Stage::HardDeleted] {
            if stage > last {
                break;
            }
            self.model.lock().requested.insert(key.clone(), stage);
            let permanent = stage == Stage::HardDeleted;
            let change =
                Change::DeleteVersion { subject: subject.clone(), version: Version::Number(number), permanent };
            assert_eq!(
                self.accept(self.registry.change(Tenant::default(), change).await)?,
                Outcome::DeletedVersion(number)
            );
            self.model.lock().acknowledged.insert(key.clone(), stage);
        }
        Some(())
    }

    pub async fn read(&self) -> Option<Stages> {
        let acknowledged = self.model.lock().acknowledged.clone();
        let catalog = self.accept(self.registry.current().await)?;
        let mut model = self.model.lock();
        let stages = model.see_catalog(&catalog);
        for (key, least) in acknowledged {
            let allowed = least..=model.requested.get(&key).copied().unwrap_or(Stage::Live);
            let stage = stages.get(&key).copied().unwrap_or(Stage::HardDeleted);
            if !allowed.contains(&stage) {
                model.fail("schema_version", format!("machine {} has {key:?} as {stage:?}, not {allowed:?}", self.at));
            }
        }
        Some(stages)
    }

    /// A unique schema that is compatible with every other one.
    fn new_schema(&self) -> String {
        let mut model = self.model.lock();
        model.last_field += 1;
        let field = format!(r#"{{"name":"f{}","type":"int","default":0}}"#, model.last_field);
        format!(r#"{{"type":"record","name":"R","fields":[{field}]}}"#)
    }

    /// Records a violation for any error but 503.
    fn accept<T>(&self, result: Result<T, RegistryError>) -> Option<T> {
        if let Err(error) = &result {
            tracing::debug!(%error, "a request to the schema registry has failed");
            if error.code != Code::Unavailable {
                self.model.lock().fail("schema_error", format!("machine {}: {error:?}", self.at));
            }
        }
        result.ok()
    }
}
