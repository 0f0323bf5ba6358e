//! Registers and unregisters brokers, and updates the directories of a registration.
//!
//! A broker's *incarnation* is one run of its process. A replica is *wiped* if its directory is
//! gone, *lost* if its log is damaged, and *in doubt* if a crash may have cost it acknowledged
//! records that were not synced. `home` is the directory in which a replica starts a new log.

use super::{ClusterControl, Session, end_of_maintenance, home_directory};
use crate::controller::cluster_defaults::check_cleanup_policy;
use crate::controller::partition_change_builder::PartitionChangeBuilder;
use crate::controller::{
    Batch, ControllerError, ControllerResponse, ControllerResult, RegisterBrokerRequest, UpdateDirectoriesRequest,
};
use crate::ids::{DirectoryId, NodeId, TopicIdPartition};
use crate::image::config_def::CORDONED_LOG_DIRS;
use crate::image::{BrokerRegistration, MetadataImage};
use crate::mutation::mutation;
use crate::record::{
    Cause, ConfigResource, Directory, DirectoryState, MetadataRecord, PartitionRegistration, RegisterBroker,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Limits on the size of a registration. A correct broker stays far below them.
const LISTENERS_MAX: usize = 64;
const DIRECTORIES_MAX: usize = 256;
const FEATURES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 1024;

impl ClusterControl {
    pub fn register(&mut self, batch: &mut Batch, request: &RegisterBrokerRequest, now: Duration) -> ControllerResult {
        let image = batch.image().clone();
        check_registration(&image, request)?;
        let mut records = check_cleanup_policy(&image, request)?;
        let epoch = batch.next_broker_epoch();
        if let Some(old) = image.cluster.broker(request.id) {
            if old.epoch() >= epoch {
                return Err(ControllerError::NotReady(format!("broker {} is being registered", request.id)));
            }
            if old.record.incarnation != request.incarnation && !old.fenced && self.session_is_alive(old, now) {
                // A broker that is refused as a duplicate exits, so only a recent heartbeat counts
                // as proof of another process.
                let heartbeat = self.sessions.get(&request.id).and_then(|session| session.last_heartbeat);
                if heartbeat.is_some_and(|at| now.saturating_sub(at) <= self.config.session_timeout) {
                    return Err(ControllerError::DuplicateBrokerRegistration(request.id));
                }
                let why = format!("the previous session of broker {} has not expired yet", request.id);
                return Err(ControllerError::NotReady(why));
            }
        }
        let registration = RegisterBroker {
            id: request.id,
            epoch,
            incarnation: request.incarnation,
            previous_epoch: request.previous_epoch,
            listeners: request.listeners.clone(),
            peer_address: request.peer_address.clone(),
            gossip_address: request.gossip_address.clone(),
            rack: request.rack.clone(),
            features: request.features.clone(),
            directories: request.directories.clone(),
            is_controller: request.is_controller,
        };
        records.push(MetadataRecord::RegisterBroker(registration));
        // First, so that the elections below already follow this broker's settings.
        let registered = batch.preview(&records)?;
        self.follow_settings(batch, &registered)?;
        let after = batch.preview(&records)?;
        let home = home_directory(&request.directories);
        records.extend(self.change_replicas_of(&after, request.id, |partition, builder| {
            let builder = replica_after_registration(partition, request.id, &request.directories, home, builder);
            Some(if mutation!(RegistrationKeepsIsr) { builder } else { builder.leave_isr(request.id) })
        }));
        if !mutation!(UnsyncedCounts) {
            let after = batch.preview(&records)?;
            records.extend(
                self.change_listed(&after, request.id, &request.in_doubt, |_, builder| {
                    Some(builder.in_doubt(request.id))
                }),
            );
        }
        batch.push_required(Cause::Registration, records)?;
        batch.examined += image.topics.hosted_by(&[request.id]).len();
        self.sessions.insert(request.id, Session::new(epoch, now));
        tracing::info!(broker = request.id.0, epoch = epoch.0, incarnation = %request.incarnation, "broker registered");
        Ok(ControllerResponse::RegisterBroker { epoch })
    }

    fn session_is_alive(&self, broker: &BrokerRegistration, now: Duration) -> bool {
        self.sessions.get(&broker.id()).is_some_and(|session| {
            let silent = now.saturating_sub(session.last_contact);
            session.epoch == broker.epoch() && !session.connection_closed && silent <= self.config.session_timeout
        })
    }

    pub fn unregister(&mut self, batch: &mut Batch, id: NodeId) -> ControllerResult {
        let image = batch.image().clone();
        let broker = image.cluster.broker(id).ok_or(ControllerError::BrokerIdNotRegistered(id))?;
        if broker.epoch() >= batch.next_broker_epoch() {
            return Err(ControllerError::NotReady(format!("broker {id} is being registered")));
        }
        let mut records = vec![MetadataRecord::UnregisterBroker { id, epoch: broker.epoch() }];
        // The next broker with this id must not inherit the cordon or maintenance mode.
        let resource = ConfigResource::broker(id);
        if image.configs.of(&resource).is_some_and(|set| set.contains_key(CORDONED_LOG_DIRS)) {
            records.push(MetadataRecord::Config { resource, name: CORDONED_LOG_DIRS.to_owned(), value: None });
        }
        records.extend(end_of_maintenance(&image, id));
        let after = batch.preview(&records)?;
        records.extend(self.change_replicas_of(&after, id, |_, builder| Some(builder.leave_isr(id))));
        batch.push_required(Cause::UnregistrationRequested, records)?;
        self.sessions.remove(&id);
        tracing::info!(broker = id.0, "broker unregistered");
        Ok(ControllerResponse::Done)
    }

    pub fn update_directories(&mut self, batch: &mut Batch, request: &UpdateDirectoriesRequest) -> ControllerResult {
        let (id, epoch) = (request.id, request.epoch);
        let before = Self::check_broker_epoch(batch.image(), id, epoch)?.clone();
        check_directories(batch.image(), id, &request.directories)?;
        let mut records = Vec::new();
        if before.record.directories != request.directories {
            let directories = request.directories.clone();
            records.push(MetadataRecord::BrokerDirectories { id, epoch, directories });
        }
        let after = batch.preview(&records)?;
        let home = home_directory(&request.directories);
        let changes = self.change_replicas_of(&after, id, |partition, builder| {
            let recorded = partition.directory_of(id)?;
            if recorded == DirectoryId::LOST {
                return None;
            }
            let state = state_of(&request.directories, recorded);
            let was_lost = before.directory_state(recorded) == Some(DirectoryState::LogLost);
            let builder = match state {
                // Lost data is reported once; a replica that has caught up since keeps its place.
                Some(DirectoryState::LogLost) if was_lost => builder,
                Some(DirectoryState::Offline) => builder.leave_isr(id),
                Some(DirectoryState::Online) => builder,
                // The broker epoch stays the same, so the leader could still use the replica's old
                // fetch position for the ISR or the high watermark. A new leader epoch discards it.
                _ => replica_after_registration(partition, id, &request.directories, home, builder).bump_leader_epoch(),
            };
            let reopened = request.reopened.contains(&recorded) && partition.leader == id;
            Some(if reopened && !mutation!(ReopenedLeaderKeepsEpoch) { builder.bump_leader_epoch() } else { builder })
        });
        records.extend(changes);
        let after = batch.preview(&records)?;
        records.extend(self.lose_replicas(&after, id, &request.lost));
        let after = batch.preview(&records)?;
        records.extend(self.renew_replicas(&after, id, &request.renewed, home));
        batch.push_required(
            Cause::DirectoriesReported { broker: id, reopened: !request.reopened.is_empty() },
            records,
        )?;
        Ok(ControllerResponse::Done)
    }

    /// Marks the replicas with failed logs as lost, even outside the ISR and ELR.
    fn lose_replicas(&self, image: &MetadataImage, broker: NodeId, lost: &[TopicIdPartition]) -> Vec<MetadataRecord> {
        self.change_listed(image, broker, lost, |_, builder| Some(builder.log_failed(broker)))
    }

    /// Gives lost replicas a directory again, after they have replaced or resumed their log.
    fn renew_replicas(
        &self,
        image: &MetadataImage,
        broker: NodeId,
        renewed: &[TopicIdPartition],
        home: DirectoryId,
    ) -> Vec<MetadataRecord> {
        self.change_listed(image, broker, renewed, |partition, builder| {
            let is_lost = partition.directory_of(broker) == Some(DirectoryId::LOST);
            is_lost.then(|| builder.directory(broker, home))
        })
    }

    /// Applies `change` to the `listed` partitions that have a replica on `broker`. The list is
    /// usually empty, which skips the scan.
    fn change_listed<'i>(
        &self,
        image: &'i MetadataImage,
        broker: NodeId,
        listed: &[TopicIdPartition],
        change: impl Fn(&'i PartitionRegistration, PartitionChangeBuilder<'i>) -> Option<PartitionChangeBuilder<'i>>,
    ) -> Vec<MetadataRecord> {
        if listed.is_empty() {
            return Vec::new();
        }
        let listed: BTreeSet<TopicIdPartition> = listed.iter().copied().collect();
        self.change_partitions(
            image,
            &[broker],
            |id, partition, builder| {
                if listed.contains(&id) { change(partition, builder) } else { None }
            },
        )
    }
}

/// Updates one replica according to the state that its broker reports for its directory.
fn replica_after_registration<'a>(
    partition: &PartitionRegistration,
    id: NodeId,
    directories: &[Directory],
    home: DirectoryId,
    builder: PartitionChangeBuilder<'a>,
) -> PartitionChangeBuilder<'a> {
    let recorded = partition.directory_of(id).unwrap_or(DirectoryId::NONE);
    match state_of(directories, recorded) {
        Some(DirectoryState::Online) => builder,
        Some(DirectoryState::Offline) => builder.leave_isr(id),
        Some(DirectoryState::LogLost) if mutation!(LogLostCounts) => builder,
        Some(DirectoryState::LogLost) => builder.log_lost(id),
        // The disk was replaced: the log is gone, and the replica starts empty in `home`.
        None if mutation!(WipedDirectoryCounts) => builder.leave_isr(id).directory(id, home),
        None => builder.wiped(id).directory(id, home),
    }
}

fn state_of(directories: &[Directory], id: DirectoryId) -> Option<DirectoryState> {
    directories.iter().find(|d| d.id == id).map(|d| d.state)
}

fn check_registration(image: &MetadataImage, request: &RegisterBrokerRequest) -> Result<(), ControllerError> {
    let Some(ours) = image.cluster.cluster_id() else {
        return Err(ControllerError::NotReady("the cluster is not formed yet".into()));
    };
    if ours != request.cluster_id {
        let (ours, theirs) = (ours.to_string(), request.cluster_id.to_string());
        return Err(ControllerError::InconsistentClusterId { ours, theirs });
    }
    let invalid = |why: &str| Err(ControllerError::InvalidRegistration(why.to_owned()));
    let too_long = |text: &str| text.len() > NAME_BYTES_MAX;
    if request.id.0 < 0 {
        return invalid("the node id must not be negative");
    }
    if request.listeners.is_empty() || request.listeners.len() > LISTENERS_MAX {
        return invalid("a broker must advertise between 1 and 64 listeners");
    }
    let names: BTreeSet<&str> = request.listeners.iter().map(|l| l.name.as_str()).collect();
    if names.len() != request.listeners.len() {
        return invalid("two listeners have the same name");
    }
    if request.listeners.iter().any(|l| too_long(&l.name) || too_long(&l.host) || l.host.is_empty() || l.port == 0) {
        return invalid("a listener needs a host and a port");
    }
    let addresses = std::iter::once(&request.peer_address).chain(&request.gossip_address);
    if addresses.into_iter().any(|a| too_long(&a.host)) || request.rack.as_deref().is_some_and(too_long) {
        return invalid("an address or rack is too long");
    }
    if request.features.len() > FEATURES_MAX || request.features.keys().any(|name| too_long(name)) {
        return invalid("too many features");
    }
    check_directories(image, request.id, &request.directories)?;
    image.features.check_node("the broker", &request.features).map_err(ControllerError::UnsupportedVersion)
}

fn check_directories(image: &MetadataImage, id: NodeId, directories: &[Directory]) -> Result<(), ControllerError> {
    let invalid = |why: String| Err(ControllerError::InvalidRegistration(why));
    if directories.is_empty() || directories.len() > DIRECTORIES_MAX {
        return invalid("a broker must have between 1 and 256 data directories".into());
    }
    for (i, directory) in directories.iter().enumerate() {
        if directory.id == DirectoryId::NONE || directories[..i].iter().any(|d| d.id == directory.id) {
            return invalid(format!("directory id {} is reserved or listed twice", directory.id));
        }
        let owner = |b: &&Arc<BrokerRegistration>| b.id() != id && b.directory_state(directory.id).is_some();
        if let Some(other) = image.cluster.brokers().find(owner) {
            return invalid(format!(
                "directory {} belongs to broker {}; check whether the data directory was copied",
                directory.id,
                other.id()
            ));
        }
    }
    Ok(())
}
