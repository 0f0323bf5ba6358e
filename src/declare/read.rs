//! Reads the files of `rookery apply` into declarations, and collects the problems of all of them.

use crate::fields::{Field, quoted};
use crate::model::{Declarations, Grant, Located, Topic, is_internal};
use crate::{Error, Place, Problem, resources, strimzi, yaml};
use rookery_base::encoding;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// The names of Kustomize's own files, which need no `kind`.
const KUSTOMIZATIONS: [&str; 2] = ["kustomization.yaml", "kustomization.yml"];
const OWNER_BYTES_MAX: usize = 100;
/// Bounds the memory and the time for a file in which everything is wrong.
const PROBLEMS_MAX: usize = 1000;

#[derive(Default)]
pub struct Reader {
    pub(crate) found: Declarations,
    /// The partitions and replicas that queues give their topics.
    pub(crate) queue_topics: BTreeMap<String, Located<Topic>>,
    /// The `strimzi.io/cluster` label of the first resource that has one.
    pub(crate) strimzi_cluster: Option<Located<String>>,
    pub(crate) secrets: Option<PathBuf>,
    /// Where the current file's relative paths start.
    pub(crate) directory: PathBuf,
    /// Accepts files without a document, for a caller that then prunes nothing.
    pub(crate) may_be_empty: bool,
    pub(crate) has_document: bool,
    /// Expanded into single ACLs only once all files are known to be within the size limit.
    grants: Vec<Grant>,
    /// The size of all files, with their aliases, ACLs and schema files expanded.
    bytes: usize,
    problems: Vec<Problem>,
}

impl Reader {
    /// Creates a reader. `owner`, the name under which the files are applied, must agree with
    /// theirs. `secrets` holds Kubernetes secrets as `NAME/KEY`.
    pub fn new(owner: Option<&str>, secrets: Option<PathBuf>) -> Self {
        let mut reader = Self { secrets, ..Self::default() };
        if let Some(owner) = owner {
            reader.attempt(|reader| reader.set_owner(owner, &Place { file: "--owner".into(), line: 0 }));
        }
        reader
    }

    /// Reads a file, or the YAML and JSON files directly in a directory, except hidden ones.
    pub fn path(&mut self, path: &Path) {
        let files = if path.is_dir() { files_in(path) } else { Ok(vec![path.to_owned()]) };
        match files {
            Err(error) => self.problems.push(Problem(format!("{}: {error}", path.display()))),
            Ok(files) if files.is_empty() && !self.may_be_empty => {
                self.problems.push(Problem(format!("{}: it has no .yaml, .yml or .json file", path.display())));
            }
            Ok(files) => {
                for file in files {
                    let name = file.display().to_string();
                    match File::open(&file) {
                        Ok(input) => self.input(&name, file.parent().unwrap_or(Path::new("")), input),
                        Err(error) => self.problems.push(Problem(format!("{name}: {error}"))),
                    }
                }
            }
        }
    }

    /// Reads one file's content. Errors call it `name`, and its paths are relative to `directory`.
    pub fn input(&mut self, name: &str, directory: &Path, input: impl Read) {
        directory.clone_into(&mut self.directory);
        let file: Arc<str> = name.into();
        self.attempt(|reader| {
            let text =
                encoding::read(input, yaml::BYTES_MAX as u64).map_err(|why| Problem(format!("{name}: {why}")))?;
            let (documents, bytes) = yaml::parse(&file, &text)?;
            reader.charge(bytes, &Place { file: file.clone(), line: 0 })?;
            for node in &documents {
                reader.has_document = true;
                reader.each(Field { key: "document", node }, Self::document);
            }
            Ok(())
        });
    }

    /// Counts `bytes` against the limit. Beyond it, nothing more is read.
    pub(crate) fn charge(&mut self, bytes: usize, place: &Place) -> Result<(), Problem> {
        self.bytes = self.bytes.saturating_add(bytes);
        let cause = "with their aliases, ACLs and schemas expanded, the files have more than";
        match self.bytes > yaml::BYTES_MAX {
            true => Err(place.problem(format_args!("{cause} {} MiB; split them", yaml::BYTES_MAX >> 20))),
            false => Ok(()),
        }
    }

    pub(crate) fn add_grant(&mut self, grant: Grant, place: &Place) -> Result<(), Problem> {
        self.charge(grant.bytes(), place)?;
        self.grants.push(grant);
        Ok(())
    }

    pub(crate) fn document(&mut self, document: Field<'_>) -> Result<(), Problem> {
        let fields = document.entries()?;
        match fields.get("apiVersion").or(fields.get("kind")) {
            Some(_) => strimzi::document(self, document),
            None => resources::document(self, fields),
        }
    }

    /// Reads each item of a list, whether or not the earlier ones are valid.
    pub(crate) fn each(&mut self, list: Field<'_>, read: fn(&mut Self, Field<'_>) -> Result<(), Problem>) {
        list.items().for_each(|item| self.attempt(|reader| read(reader, item)));
    }

    pub(crate) fn attempt(&mut self, step: impl FnOnce(&mut Self) -> Result<(), Problem>) {
        if self.problems.len() < PROBLEMS_MAX
            && self.bytes <= yaml::BYTES_MAX
            && let Err(problem) = step(self)
        {
            self.problems.push(problem);
        }
    }

    pub(crate) fn set_owner(&mut self, name: &str, place: &Place) -> Result<(), Problem> {
        // Without dots, so that a prefixed ACL for `__apply.OWNER.` covers no other owner.
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if !(1..=OWNER_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_legal) {
            let rule = format!("use up to {OWNER_BYTES_MAX} letters, digits, `_` and `-`");
            return Err(place.problem(format_args!("{} is not a valid owner: {rule}", quoted(name))));
        }
        let Located { place: first, value } =
            self.found.owner.get_or_insert(Located { place: place.clone(), value: name.into() });
        if value != name {
            let cause = format!("the owner is {name} here and {value} at {first}; apply each owner's files separately");
            return Err(place.problem(cause));
        }
        Ok(())
    }

    /// Runs the checks that span files.
    pub fn finish(self) -> Result<Declarations, Error> {
        let Self { mut found, queue_topics, may_be_empty, has_document, grants, mut problems, .. } = self;
        // A pipe from a command that has failed must not prune everything.
        if !has_document && !may_be_empty && problems.is_empty() {
            problems.push(Problem("the files are empty; to declare nothing, write `topics: []`".to_owned()));
        }
        let implied = found.queues.values().map(|queue| &queue.value).filter(|name| !found.topics.contains_key(*name));
        found.implied_topics = implied.cloned().collect();
        for (name, sized) in queue_topics {
            if let Some(first) = found.topics.insert(name.clone(), sized.clone()) {
                let cause =
                    format!("topic {name} is declared at {}; set its partitions and replicas there", first.place);
                problems.push(sized.place.problem(cause));
            }
        }
        for Located { place, value: topic } in found.queues.values().filter(|queue| !is_internal(&queue.value)) {
            found.topics.entry(topic.clone()).or_insert(Located { place: place.clone(), value: Topic::default() });
        }
        let mut metric_names = BTreeMap::new();
        for (name, topic) in &found.topics {
            if let Some(other) = metric_names.insert(name.replace('.', "_"), name) {
                let cause = format!("topic {name} collides with {other}, because `.` and `_` are the same in metrics");
                problems.push(topic.place.problem(cause));
            }
        }
        if !problems.is_empty() {
            return Err(Error::Invalid(problems));
        }
        grants.into_iter().for_each(|grant| found.add_acls(grant));
        Ok(found)
    }
}

fn files_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        let has_extension =
            path.extension().is_some_and(|end| EXTENSIONS.iter().any(|ours| end.eq_ignore_ascii_case(ours)));
        let is_kustomization = KUSTOMIZATIONS.iter().any(|name| path.ends_with(name));
        if has_extension && !is_hidden && !is_kustomization && !path.is_dir() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}
