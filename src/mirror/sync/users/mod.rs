//! Copies the SCRAM users of a mirror's Rookery source, one page at a time. Without `--users`, it
//! reports the source's users that this cluster lacks, as *findings* in the mirror's status.
//!
//! The controller stores a user only if it is new or still belongs to the mirror, so a local change
//! wins every race. A credential stays in memory only for its page.

mod decision;

use super::followed_spec;
use crate::context::MirrorContext;
use crate::coordinator::{MirrorRun, Origin, listed, notice, problem};
use crate::error::MirrorError;
use crate::remote::{Remote, UserReader};
use crate::user_export::{Export, ExportRequest, UserPage};
use decision::{Comparison, Operators, Tally};
use rookery_api::MirrorFinding;
use rookery_base::principal::Principal;
use rookery_client::users;
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::security_control::ScramUser;
use rookery_raft::image::{MetadataImage, ScramImage};
use rookery_raft::mirror::{CoordinatorChange, CopiedEntry, MirrorPhase, MirrorSpec, USERS_MAX};
use rookery_raft::record::FeatureLevel;
use rookery_security::audit::{Actor, AuditOutcome};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;

/// After this time, a retriable failure of the copy needs an operator too.
const REPORT_ERROR_AFTER: Duration = Duration::from_secs(30);
const LISTING_INTERVAL: Duration = Duration::from_secs(30);
/// The interval after a denied listing. It is long, because the source audits each denial.
const DENIED_LISTING_INTERVAL: Duration = Duration::from_secs(3600);
pub const MISSING: &str = "has a password on the source but none here, and could not log in after a switch; copy it \
                           from Rookery with --users, or from Kafka with `rookery user import`";

pub struct UserSync {
    run: MirrorRun,
    /// Held during a copy, so that an older read never replaces a newer one.
    copier: AsyncMutex<Option<Copier>>,
}

struct Copier {
    reader: UserReader,
    settled: Option<LastCopyInputs>,
    /// The findings of the last complete copy.
    findings: Vec<MirrorFinding>,
    failing_since: Option<Instant>,
}

/// The inputs of the last complete copy. While they stay the same, another has no effect.
struct LastCopyInputs {
    digest: String,
    local: ScramImage,
    operators: Operators,
}

/// When to list the source's users again, unless this cluster's or the spec change earlier.
pub struct NextListing {
    at: Instant,
    local: ScramImage,
    spec: Option<MirrorSpec>,
}

impl UserSync {
    pub fn new(run: MirrorRun) -> Self {
        Self { run, copier: AsyncMutex::default() }
    }

    /// Copies the users, and lists the source's when `next` is due, to report the missing ones.
    pub async fn poll(&self, next: &mut Option<NextListing>) {
        if let Err(error) = self.sync().await {
            tracing::debug!(mirror = self.run.name, %error, "cannot copy users");
        }
        let local = self.run.ctx.image().scram.clone();
        let spec = followed_spec(&self.run);
        let findings = if spec.is_none() {
            *next = None;
            Vec::new()
        } else if next
            .as_ref()
            .is_some_and(|due| Instant::now() < due.at && due.local.is_same(&local) && due.spec == spec)
        {
            return;
        } else {
            let result = self.mark_shared().await.map(|names| missing(&self.run, names));
            let denial =
                result.as_ref().err().filter(|error| error.kafka() == Some(ErrorCode::ClusterAuthorizationFailed));
            let interval = if denial.is_some() { DENIED_LISTING_INTERVAL } else { LISTING_INTERVAL };
            let are_copied = spec.as_ref().is_some_and(|spec| spec.users);
            *next = Some(NextListing { at: Instant::now() + interval, local, spec });
            match denial {
                _ if are_copied => Vec::new(),
                Some(error) => vec![unchecked(error)],
                // A failover needs the last result, also if the source is down.
                None if result.is_err() => return,
                None => result.unwrap_or_default(),
            }
        };
        self.run.observations.lock().set_findings(Origin::MissingUsers, findings);
    }

    /// Records which local users the source has too, and returns the names of all its users.
    pub async fn mark_shared(&self) -> Result<BTreeSet<String>, MirrorError> {
        let run = &self.run;
        let names = source_names(run).await?;
        let image = run.ctx.image();
        let copies_access = run.mirror().is_some_and(|mirror| mirror.spec.acls || mirror.spec.users);
        if !copies_access || !image.features.is_finalized(FeatureLevel::METADATA_9) {
            return Ok(names);
        }
        let mirrors = image.mirrors();
        let is_shared = |name: &String| {
            names.contains(name) && ScramUser::stored(&image, name).exists() && !mirrors.owns_user(&run.name, name)
        };
        let ended = mirrors.copied(&run.name).filter(|entry| match entry {
            CopiedEntry::SharedUser(name) => !is_shared(name),
            CopiedEntry::RevokedUser(name) => !names.contains(name),
            _ => false,
        });
        let ended = ended.map(|entry| CoordinatorChange::Copied { entry: entry.clone(), exists: false });
        let shared = names.iter().filter(|name| is_shared(name)).take(USERS_MAX).cloned().map(CopiedEntry::SharedUser);
        let new = shared.filter(|entry| !mirrors.has_copied(&run.name, entry));
        let marks = ended.chain(new.map(|entry| CoordinatorChange::Copied { entry, exists: true })).collect();
        run.change(marks).await?;
        Ok(names)
    }

    /// Like [`Self::sync`], but also fails for a user that is left out and needs an operator.
    pub async fn sync_all(&self) -> Result<(), MirrorError> {
        self.sync().await?;
        let copier = self.copier.lock().await;
        let error = copier.iter().flat_map(|copier| &copier.findings).find(|finding| finding.is_error);
        error.map_or(Ok(()), |error| Err(MirrorError::Invalid(error.to_string())))
    }

    /// Copies the users if the mirror follows them, and stores the findings.
    pub async fn sync(&self) -> Result<(), MirrorError> {
        let run = &self.run;
        let mut copier = self.copier.lock().await;
        if !followed_spec(run).is_some_and(|spec| spec.users) {
            *copier = None;
            run.observations.lock().set_findings(Origin::Users, Vec::new());
            return Ok(());
        }
        let copier = copier.get_or_insert_with(|| Copier {
            reader: UserReader::new(run.source.clone()),
            settled: None,
            findings: Vec::new(),
            failing_since: None,
        });
        let began = Instant::now();
        let result = copier.copy(run).await;
        let mut findings = copier.findings.clone();
        let failing_since = copier.failing_since.take().unwrap_or(began);
        if let Err(error) = &result {
            copier.failing_since = Some(failing_since);
            let is_lasting = !error.is_retriable() || failing_since.elapsed() >= REPORT_ERROR_AFTER;
            findings.push(MirrorFinding { is_error: is_lasting && run.needs_source(), ..failure(error) });
        }
        run.observations.lock().set_findings(Origin::Users, findings);
        result
    }
}

impl Copier {
    async fn copy(&mut self, run: &MirrorRun) -> Result<(), MirrorError> {
        let image = run.ctx.image();
        let operators = operators(&run.ctx, &image, &run.name);
        let settled =
            self.settled.as_ref().filter(|last| last.local.is_same(&image.scram) && last.operators == operators);
        let mut pages = Pages::new(settled.map(|settled| settled.digest.clone()));
        let mut tally = Tally::default();
        // A refused user must not hold back the password changes and deletions of the others.
        let mut refusal = None;
        while let Some(changes) = pages.next(&mut self.reader, &run.ctx, &run.name, &mut tally).await? {
            self.settled = None;
            refusal = refusal.or(store(run, changes).await?);
        }
        refusal.map_or(Ok(()), |cause| Err(MirrorError::Unavailable(cause)))?;
        if let Some(digest) = pages.digest {
            self.settled = Some(LastCopyInputs { digest, local: image.scram.clone(), operators });
            self.findings = tally.into_findings();
        }
        Ok(())
    }
}

/// One pass over the source's users.
#[derive(Default)]
struct Pages {
    request: ExportRequest,
    users: usize,
    is_done: bool,
    /// `None` if the source's users are unchanged.
    digest: Option<String>,
}

impl Pages {
    fn new(known_digest: Option<String>) -> Self {
        Self { request: ExportRequest { after: None, known_digest }, ..Self::default() }
    }

    /// The changes that follow from the next page.
    async fn next(
        &mut self,
        reader: &mut UserReader,
        ctx: &MirrorContext,
        mirror: &str,
        tally: &mut Tally,
    ) -> Result<Option<Vec<ScramUser>>, MirrorError> {
        if self.is_done {
            return Ok(None);
        }
        let Export::Page(page) = reader.read(&self.request).await? else { return Ok(None) };
        self.users += page.users.len();
        if self.users > USERS_MAX {
            return Err(MirrorError::Invalid(format!("the source has more than {USERS_MAX} users")));
        }
        let image = ctx.image();
        let comparison = Comparison { image: &image, mirror, operators: &operators(ctx, &image, mirror) };
        let changes = comparison.changes(&page, self.request.after.as_deref(), tally);
        let UserPage { mut users, is_last, digest } = page;
        self.request = ExportRequest { after: users.pop().map(|user| user.name), known_digest: None };
        self.is_done = is_last;
        self.digest.get_or_insert(digest.unwrap_or_default());
        Ok(Some(changes))
    }
}

pub fn operators(ctx: &MirrorContext, image: &MetadataImage, mirror: &str) -> Operators {
    Operators::of(image, mirror, ctx.config.settings.text("super.users"))
}

/// Commits and audits the changes. Returns the cause of the first one that is refused.
async fn store(run: &MirrorRun, changes: Vec<ScramUser>) -> Result<Option<String>, MirrorError> {
    let mut refusal = None;
    let principal = Principal::node();
    let actor = Actor { principal: principal.as_str(), address: Ipv4Addr::LOCALHOST.into(), listener: "MIRROR" };
    let detail = |user: &ScramUser| format!("{} mirror={}", if user.exists() { "set" } else { "delete" }, run.name);
    for chunk in changes.chunks(crate::user_export::PAGE_USERS_MAX) {
        let items: Vec<_> = chunk.iter().map(|user| (format!("User:{}", user.name), detail(user))).collect();
        let entries = run.ctx.audit.begin_changes(actor, "CopyUsers", items.iter().map(|(a, b)| (&**a, &**b)));
        let mut entries = entries.map_err(|error| MirrorError::Unavailable(error.to_string()))?;
        let refusals = run.change(chunk.iter().cloned().map(CoordinatorChange::User).collect()).await?;
        (0..chunk.len()).for_each(|index| entries.set_outcome(index, AuditOutcome::Success, ""));
        refusals.iter().for_each(|(index, cause)| entries.set_outcome(*index, AuditOutcome::Failure, cause));
        refusal = refusal.or(refusals.into_iter().next().map(|(_, cause)| cause));
    }
    Ok(refusal)
}

/// The number of users that a mirror would store, and those that it would leave as they are.
pub async fn plan(
    ctx: &MirrorContext,
    mirror: &str,
    source: &Remote,
    deleted: &BTreeSet<String>,
) -> (usize, Vec<MirrorFinding>) {
    let mut reader = UserReader::new(source.clone());
    let mut pages = Pages::default();
    let mut tally = Tally::without(deleted.clone());
    let mut count = 0;
    loop {
        match pages.next(&mut reader, ctx, mirror, &mut tally).await {
            Ok(Some(changes)) => count += changes.iter().filter(|user| user.exists()).count(),
            Ok(None) => return (count, tally.into_findings()),
            Err(error) => return (0, vec![failure(&error)]),
        }
    }
}

/// Compares the users of both clusters. An error is a difference that the mirror should have
/// removed. The other findings are notices.
pub async fn differences(run: &MirrorRun) -> Result<Vec<MirrorFinding>, MirrorError> {
    let Some(mirror) = run.mirror().filter(|mirror| mirror.phase != MirrorPhase::Closed) else { return Ok(Vec::new()) };
    if !mirror.spec.users {
        return Ok(source_names(run).await.map_or_else(|error| vec![unchecked(&error)], |names| missing(run, names)));
    }
    let mut reader = UserReader::new(run.source.clone());
    let mut pages = Pages::default();
    let mut tally = Tally::default();
    let mut findings = Vec::new();
    while let Some(changes) = pages.next(&mut reader, &run.ctx, &run.name, &mut tally).await? {
        // A verification shows only the first difference that lasts.
        findings.extend(changes.first().map(|user| match user.exists() {
            true => problem("user", &user.name, "the source's password is not copied yet"),
            false => problem("user", &user.name, "the source no longer has this user"),
        }));
    }
    findings.extend(tally.into_findings());
    Ok(findings)
}

/// The names of the source's SCRAM users. This also works with Kafka as the source.
pub async fn source_names(run: &MirrorRun) -> Result<BTreeSet<String>, MirrorError> {
    Ok(users::described(run.source.any(&users::describe_all()).await?)?.into_keys().collect())
}

fn missing(run: &MirrorRun, source_names: BTreeSet<String>) -> Vec<MirrorFinding> {
    let image = run.ctx.image();
    let names = Vec::from_iter(source_names.into_iter().filter(|name| !ScramUser::stored(&image, name).exists()));
    Vec::from_iter((!names.is_empty()).then(|| notice("user", listed(&names), MISSING)))
}

fn unchecked(error: &MirrorError) -> MirrorFinding {
    notice("user", "*", format!("cannot check whether this cluster has the source's users: {error}"))
}

fn failure(error: &MirrorError) -> MirrorFinding {
    problem("user", "*", format!("cannot copy the users: {error}"))
}
