//! One node with an authorizer, Rookery or Kafka. Its plaintext listener serves the super user, and
//! a SASL listener the numbered users.

use crate::harness::{Cluster, Role, call, call_on, free_ports, metadata};
use crate::raw_clients::send;
use rookery_protocol::messages::create_acls::AclCreation;
use rookery_protocol::messages::{DescribeAclsRequest, Request};
use rookery_raft::record::{AclOperation, AclPermission, ResourceType};
use std::collections::BTreeMap;
use std::net::TcpStream;
use std::process::Command;
use uuid::Uuid;

const USERS: usize = 200;
/// Matches every value in a field of an ACL filter.
pub const ANY: i8 = 1;

pub struct Broker {
    pub cluster: Cluster,
    /// The topics `t` and `hidden`, with one partition each.
    pub topic_ids: BTreeMap<&'static str, Uuid>,
    pub sasl_port: u16,
}

/// A connection of a user.
pub struct Client {
    pub stream: TcpStream,
    /// The version of the next request.
    pub version: i16,
    topic_ids: BTreeMap<&'static str, Uuid>,
}

impl Broker {
    pub fn planned() -> Self {
        let [sasl_port] = free_ports();
        Self { cluster: Cluster::planned(&[Role::Both]), topic_ids: BTreeMap::new(), sasl_port }
    }

    pub fn rookery() -> Self {
        let mut broker = Self::planned();
        broker.launch("");
        broker.create_topics();
        broker
    }

    /// Starts Rookery with more settings, one on each line.
    pub fn launch(&mut self, settings: &str) {
        let mut command = Command::new(&self.cluster.binary);
        let http = format!("127.0.0.1:{}", self.cluster.nodes[0].http);
        command.args(["server", "--http", &http, "--config", &self.write_properties(settings)]);
        self.cluster.spawn(0, command);
        self.cluster.wait_ready(0);
    }

    pub fn kafka(classpath: &str) -> Self {
        let mut broker = Self::planned();
        let properties = broker.write_properties("");
        let java = |args: &[&str]| {
            let mut command = Command::new("java");
            command.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", classpath]).args(args);
            command
        };
        let format = ["kafka.tools.StorageTool", "format", "-t", "authorizationMatrix00A", "-c", &properties];
        assert!(java(&format).status().unwrap().success());
        broker.cluster.spawn(0, java(&["kafka.Kafka", &properties]));
        broker.cluster.until("Kafka listens", || TcpStream::connect(("127.0.0.1", broker.sasl_port)).ok());
        broker.create_topics();
        broker
    }

    /// Both brokers start from this file. Returns its path.
    fn write_properties(&self, more: &str) -> String {
        let node = &self.cluster.nodes[0];
        let data_dir = self.cluster.data_dir(0);
        let users: Vec<_> = (0..USERS).map(|user| format!("user_u{user}=\"secret\"")).collect();
        let properties = format!(
            "process.roles=broker,controller
             node.id=1
             log.dirs={data_dir}
             listeners=PLAINTEXT://127.0.0.1:{admin},USERS://127.0.0.1:{sasl},CONTROLLER://127.0.0.1:{peer}
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
             controller.listener.names=CONTROLLER
             controller.quorum.voters=1@127.0.0.1:{peer}
             sasl.enabled.mechanisms=PLAIN
             listener.name.users.plain.sasl.jaas.config={login_module} required {users};
             delegation.token.secret.key=a key that only this test ever uses
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
             super.users=User:ANONYMOUS
             http.authentication=optional
             auto.create.topics.enable=true
             offsets.topic.num.partitions=1
             offsets.topic.replication.factor=1
             transaction.state.log.num.partitions=1
             transaction.state.log.replication.factor=1
             transaction.state.log.min.isr=1
             share.coordinator.state.topic.num.partitions=1
             share.coordinator.state.topic.replication.factor=1
             share.coordinator.state.topic.min.isr=1
             group.consumer.max.session.timeout.ms=600000
             group.consumer.session.timeout.ms=600000
             group.share.max.session.timeout.ms=600000
             group.share.session.timeout.ms=600000
             group.streams.max.session.timeout.ms=600000
             group.streams.session.timeout.ms=600000
             {more}",
            data_dir = data_dir.display(),
            admin = node.kafka,
            sasl = self.sasl_port,
            peer = node.peer,
            login_module = "org.apache.kafka.common.security.plain.PlainLoginModule",
            users = users.join(" "),
        );
        let path = data_dir.with_extension("properties");
        std::fs::write(&path, properties).unwrap();
        path.to_str().unwrap().to_owned()
    }

    pub fn create_topics(&mut self) {
        for name in ["t", "hidden"] {
            let created = send(&self.cluster, 7, &super::requests::create_topics(&[name]), |r| r.topics[0].error_code);
            self.topic_ids.insert(name, created.topics[0].topic_id);
            self.append(name);
        }
    }

    /// Writes one record as the super user.
    pub fn append(&self, topic: &str) {
        let request = super::requests::produce(&[(topic.into(), Uuid::nil())], false);
        send(&self.cluster, 9, &request, |r| r.responses[0].partition_responses[0].error_code);
    }

    pub fn has_topic(&self, name: &str) -> bool {
        metadata(self.cluster.nodes[0].kafka).topics.iter().any(|topic| topic.name.as_deref() == Some(name))
    }

    /// Sends a request as the super user.
    pub fn request<R: Request>(&self, version: i16, request: &R) -> R::Response {
        call(self.cluster.nodes[0].kafka, version, request)
    }

    /// Creates new ACLs, in the notation of [`acl`], and waits until the broker applies them.
    pub fn create_acls(&self, user: usize, acls: &[impl AsRef<str>]) {
        let count =
            || self.request(3, &acls_of(user)).resources.iter().map(|resource| resource.acls.len()).sum::<usize>();
        let expected = count() + acls.len();
        let creations = acls.iter().map(|text| acl(user, text.as_ref())).collect();
        let response = self.request(3, &message!(CreateAclsRequest { creations }));
        assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
        self.cluster.until("the ACLs apply", || (count() == expected).then_some(()));
    }

    pub fn login(&self, user: usize) -> Client {
        let mut stream = TcpStream::connect(("127.0.0.1", self.sasl_port)).unwrap();
        stream.set_nodelay(true).unwrap();
        assert_eq!(
            call_on(&mut stream, 1, &message!(SaslHandshakeRequest { mechanism: "PLAIN".into() })).error_code,
            0
        );
        let auth_bytes = format!("\0u{user}\0secret").into();
        assert_eq!(call_on(&mut stream, 2, &message!(SaslAuthenticateRequest { auth_bytes })).error_code, 0);
        Client { stream, version: 0, topic_ids: self.topic_ids.clone() }
    }
}

impl Client {
    pub fn request<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        call_on(&mut self.stream, version, request)
    }

    /// A topic that does not exist gets an unknown id.
    pub fn topic(&self, name: &str) -> super::requests::Topic {
        (name.into(), self.topic_ids.get(name).copied().unwrap_or(Uuid::from_u128(77)))
    }

    /// One topic that cases grant, one that they never grant, and one that does not exist.
    pub fn topics(&self) -> [super::requests::Topic; 3] {
        ["t", "hidden", "missing"].map(|name| self.topic(name))
    }
}

/// Parses `[deny] OPERATION TYPE [NAME]`.
pub fn acl(user: usize, text: &str) -> AclCreation {
    fn id<T: std::fmt::Debug>(from_id: fn(u8) -> Option<T>, name: &str) -> i8 {
        (0..16).find(|id| from_id(*id).is_some_and(|value| format!("{value:?}") == name)).unwrap() as i8
    }
    let permission = if text.starts_with("deny ") { AclPermission::Deny } else { AclPermission::Allow };
    let words: Vec<_> = text.trim_start_matches("deny ").split(' ').collect();
    message!(create_acls::AclCreation {
        operation: id(AclOperation::from_id, words[0]),
        resource_type: id(ResourceType::from_id, words[1]),
        resource_name: words.get(2).copied().unwrap_or("kafka-cluster").into(),
        principal: format!("User:u{user}").into(),
        host: "*".into(),
        permission_type: permission as i8
    })
}

pub fn acls_of(user: usize) -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: Some(format!("User:u{user}").into()),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }
}
