//! A model of one thread of Kafka Streams, which sends only the fields that have changed.

use super::super::task::by_subtopology;
use super::*;

#[derive(Debug, Clone, Default)]
pub(super) struct Client {
    pub id: String,
    pub process: usize,
    pub instance: Option<String>,
    pub epoch: i32,
    /// The last assignment received.
    pub assigned: Tasks,
    /// The tasks that it runs, including those that it has not finished revoking.
    pub owned: Tasks,
    /// The owned tasks that it is still starting, and does not report yet.
    pub starting: Tasks,
    /// Forgotten when a request fails.
    pub last_reported: Option<Tasks>,
    pub endpoint_epoch: i32,
    pub endpoints: Vec<wire::EndpointToPartitions>,
}

impl Client {
    pub fn new(number: usize, process: usize) -> Self {
        Self { id: format!("member-{number}"), process, ..Self::default() }
    }

    pub fn with_instance(self, instance: &str) -> Self {
        Self { instance: Some(instance.into()), ..self }
    }

    /// A heartbeat without the optional fields. Epoch -1 leaves, and -2 is a static member's leave.
    pub fn bare_request(&self, member_epoch: i32) -> Request {
        Request {
            group_id: GROUP.into(),
            member_id: self.id.as_str().into(),
            member_epoch,
            instance_id: self.instance.as_deref().map(Into::into),
            endpoint_information_epoch: self.endpoint_epoch,
            ..Default::default()
        }
    }

    /// The next heartbeat: a join at epoch 0, and otherwise only what has changed.
    pub fn request(&mut self) -> Request {
        let mut request = self.bare_request(self.epoch);
        if self.epoch == 0 {
            request.topology = Some(topology());
            request.rebalance_timeout_ms = 30_000;
            request.process_id = Some(format!("process-{}", self.process).into());
            request.user_endpoint = Some(wire::Endpoint { host: "host".into(), port: self.process as u16 });
        }
        let report = &self.owned - &self.starting;
        if self.epoch == 0 || self.last_reported.as_ref() != Some(&report) {
            let entry = |(index, partitions)| wire::TaskIds { subtopology_id: format!("{index}").into(), partitions };
            let list = |role| Some(by_subtopology(report.iter().copied(), role).into_iter().map(entry).collect());
            request.active_tasks = list(Role::Active);
            request.standby_tasks = list(Role::Standby);
            request.warmup_tasks = Some(Vec::new());
            self.last_reported = Some(report);
        }
        request
    }

    pub fn receive(&mut self, response: &Response) {
        self.epoch = response.member_epoch;
        self.endpoint_epoch = response.endpoint_information_epoch;
        if let Some(endpoints) = &response.partitions_by_user_endpoint {
            self.endpoints = endpoints.clone();
        }
        let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) else { return };
        self.assigned.clear();
        for (list, role) in [(active, Role::Active), (standby, Role::Standby)] {
            for tasks in list {
                let subtopology = tasks.subtopology_id.parse().unwrap();
                let ids = tasks.partitions.iter().map(|&partition| TaskId { subtopology, partition });
                self.assigned.extend(ids.map(|id| Task { id, role }));
            }
        }
        self.owned.extend(&self.assigned);
    }

    pub fn apply_assignment(&mut self) {
        self.starting.clear();
        self.owned = self.assigned.clone();
    }

    pub fn tasks(&self, role: Role) -> Vec<TaskId> {
        self.owned.iter().filter(|task| task.role == role).map(|task| task.id).collect()
    }
}
