//! SCRAM credentials, delegation tokens and a flood of logins, on real nodes with SASL_PLAINTEXT.

use crate::harness::{Cluster, Role, call_on};
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::prelude::{BASE64_STANDARD, Engine};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_user_scram_credentials::{ScramCredentialDeletion, ScramCredentialUpsertion};
use rookery_protocol::messages::create_delegation_token::CreatableRenewers;
use rookery_protocol::messages::describe_user_scram_credentials::UserName;
use rookery_protocol::messages::*;
use std::io::{Read, Write};
use std::net::TcpStream;

pub const PASSWORD: &str = "correct-horse";

/// The users `admin`, a super user, and `bob` and `eve` log in with PLAIN.
pub fn start(nodes: usize, more: &[&str]) -> Cluster {
    let mut cluster = Cluster::planned(&vec![Role::Both; nodes]);
    launch(&mut cluster, more);
    cluster
}

pub fn launch(cluster: &mut Cluster, more: &[&str]) {
    let users = format!(
        "listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
         required user_admin={PASSWORD} user_bob={PASSWORD} user_eve={PASSWORD};"
    );
    let settings = [
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
        "authorizer.class.name=standard",
        "super.users=User:admin;User:ANONYMOUS",
        "http.authentication=none",
        &users,
    ];
    let args: Vec<&str> = settings.iter().chain(more).flat_map(|setting| ["--set", *setting]).collect();
    let nodes = cluster.nodes.len();
    if nodes > 1 {
        cluster.share_secret();
    }
    (0..nodes).for_each(|i| cluster.launch_with(i, &args));
    (0..nodes).for_each(|i| cluster.wait_ready(i));
}

pub fn handshake(port: u16, mechanism: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    assert_eq!(call_on(&mut stream, 1, &SaslHandshakeRequest { mechanism: mechanism.into() }).error_code, 0);
    stream
}

/// Sends one SASL message. Returns the server's reply, or `None` if the login is refused.
pub fn authenticate(stream: &mut TcpStream, message: String) -> Option<String> {
    let response = call_on(stream, 2, &SaslAuthenticateRequest { auth_bytes: message.into() });
    (response.error_code == 0).then(|| String::from_utf8(response.auth_bytes.into()).unwrap())
}

/// A connection on which `user` has logged in with PLAIN.
pub fn plain(port: u16, user: &str) -> TcpStream {
    let mut stream = handshake(port, "PLAIN");
    authenticate(&mut stream, format!("\0{user}\0{PASSWORD}")).unwrap();
    stream
}

/// The SaltedPassword of SCRAM-SHA-256 (RFC 5802).
fn salted(password: &str, salt: &[u8]) -> Vec<u8> {
    let mut salted = vec![0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, 4096.try_into().unwrap(), salt, password.as_bytes(), &mut salted);
    salted
}

/// Logs in with SCRAM-SHA-256. `extensions` is appended to the client's first message.
pub fn scram(port: u16, user: &str, password: &str, extensions: &str) -> Option<TcpStream> {
    let mac = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    let mut stream = handshake(port, "SCRAM-SHA-256");
    let first = format!("n={user},r=nonce{extensions}");
    let challenge = authenticate(&mut stream, format!("n,,{first}")).unwrap();
    let attributes: Vec<&str> = challenge.split(',').collect();
    let last = format!("c=biws,{}", attributes[0]);
    let key = mac(&salted(password, &BASE64_STANDARD.decode(&attributes[1][2..]).unwrap()), "Client Key");
    let signature = mac(digest::digest(&digest::SHA256, key.as_ref()).as_ref(), &format!("{first},{challenge},{last}"));
    let proof: Vec<u8> = key.as_ref().iter().zip(signature.as_ref()).map(|(left, right)| left ^ right).collect();
    authenticate(&mut stream, format!("{last},p={}", BASE64_STANDARD.encode(proof))).map(|_| stream)
}

pub fn upsertion(user: &str) -> ScramCredentialUpsertion {
    let salted_password = salted(PASSWORD, b"salt").into();
    ScramCredentialUpsertion { name: user.into(), mechanism: 1, iterations: 4096, salt: "salt".into(), salted_password }
}

/// Alters SCRAM credentials as `admin`. Returns each user's error code, in the order of their
/// names.
pub fn alter(port: u16, upsertions: Vec<ScramCredentialUpsertion>, deleted: &[&str]) -> Vec<i16> {
    let deletions = deleted.iter().map(|user| ScramCredentialDeletion { name: (*user).into(), mechanism: 1 }).collect();
    let request = AlterUserScramCredentialsRequest { upsertions, deletions, ..Default::default() };
    let mut results = call_on(&mut plain(port, "admin"), 0, &request).results;
    results.sort_by_key(|result| result.user.clone());
    results.iter().map(|result| result.error_code).collect()
}

fn assert_closed(mut stream: TcpStream) {
    assert_eq!(stream.read(&mut [0]).unwrap(), 0);
}

#[test]
fn scram_credentials_are_validated_and_their_deletion_closes_connections() {
    use ErrorCode::{DuplicateResource, ResourceNotFound, UnacceptableCredential, UnsupportedSaslMechanism};
    let cluster = start(1, &[]);
    let port = cluster.nodes[0].kafka;
    let upsertions = vec![
        upsertion("a"),
        ScramCredentialUpsertion { iterations: 4095, ..upsertion("b") },
        ScramCredentialUpsertion { mechanism: 2, ..upsertion("c") },
        ScramCredentialUpsertion { mechanism: -1, ..upsertion("d") },
        upsertion("e"),
    ];
    let expected = [
        ErrorCode::None,
        UnacceptableCredential,
        UnacceptableCredential,
        UnsupportedSaslMechanism,
        DuplicateResource,
        ResourceNotFound,
    ];
    assert_eq!(alter(port, upsertions, &["e", "f"]), expected.map(ErrorCode::code));
    let describe = |users: &[&str]| {
        let users = Some(users.iter().map(|user| UserName { name: (*user).into() }).collect());
        let results = call_on(&mut plain(port, "admin"), 0, &DescribeUserScramCredentialsRequest { users }).results;
        results.iter().map(|result| (result.error_code, result.credential_infos.len())).collect::<Vec<_>>()
    };
    assert_eq!(describe(&[]), [(0, 1)]);
    assert_eq!(describe(&["a", "b", "a"]), [(DuplicateResource.code(), 0), (ResourceNotFound.code(), 0)]);

    let mut connections = [plain(port, "a"), scram(port, "a", PASSWORD, "").unwrap()];
    let token = call_on(&mut connections[0], 3, &CreateDelegationTokenRequest::default());
    assert_eq!(token.error_code, ErrorCode::DelegationTokenAuthDisabled.code());
    assert_eq!(alter(port, Vec::new(), &["a"]), [0]);
    connections.into_iter().for_each(assert_closed);
    assert!(scram(port, "a", PASSWORD, "").is_none());

    // Only the tagged field makes a request a creation, whatever the order of its mechanisms.
    let set = |mechanisms: &[i8], salt: &'static str, only_new| {
        let upsertions = mechanisms.iter().map(|&mechanism| ScramCredentialUpsertion {
            mechanism,
            salt: salt.into(),
            salted_password: vec![1_u8; 32 * mechanism as usize].into(),
            ..upsertion("new")
        });
        let request =
            AlterUserScramCredentialsRequest { upsertions: upsertions.collect(), only_new, ..Default::default() };
        call_on(&mut plain(port, "admin"), 0, &request).results[0].error_code
    };
    assert_eq!(set(&[2, 1], "first", true), 0);
    assert_eq!(set(&[2, 1], "second", true), DuplicateResource.code());
    assert_eq!(set(&[1], "second", true), ErrorCode::InvalidRequest.code());
    assert_eq!(set(&[1, 2], "second", false), 0);
}

/// Runs a command that must succeed. Its input is the password `new`.
fn command(cluster: &Cluster, mechanism: &str, user: &str, command: &str) {
    let config = tempfile::NamedTempFile::new().unwrap();
    let login = format!("sasl.mechanism={mechanism}\nsasl.username={user}\nsasl.password={PASSWORD}");
    std::fs::write(&config, format!("security.protocol=SASL_PLAINTEXT\n{login}")).unwrap();
    let output = cluster.rookery_as(config.path(), &command.split(' ').collect::<Vec<_>>(), "new");
    assert!(output.status.success(), "{command}: {output:?}");
}

#[test]
fn a_password_change_ends_the_old_password_and_keeps_connections_until_a_lockout() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, PASSWORD).unwrap();
    let cluster = start(
        1,
        &[
            "listener.name.plaintext.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            "delegation.token.secret.key=key",
            "bootstrap.admin.user=first",
            &format!("bootstrap.admin.password.file={}", file.path().display()),
        ],
    );
    let port = cluster.nodes[0].kafka;
    let mut open = scram(port, "first", PASSWORD, "").unwrap();
    // PLAIN checks the SCRAM-SHA-512 credential if there is one.
    let logins = |password: &str| {
        let plain = authenticate(&mut handshake(port, "PLAIN"), format!("\0first\0{password}"));
        [plain.is_some(), scram(port, "first", password, "").is_some()]
    };
    command(&cluster, "SCRAM-SHA-512", "first", "user set-password first");
    assert_eq!([PASSWORD, "new"].map(logins), [[false; 2], [true; 2]]);
    assert_eq!(alter(port, vec![upsertion("first")], &[]), [0]);
    assert_eq!([PASSWORD, "new"].map(logins), [[true; 2], [false; 2]]);
    let token = call_on(&mut open, 3, &CreateDelegationTokenRequest::default());
    assert_eq!(token.error_code, 0);

    command(&cluster, "PLAIN", "admin", "clients close --user first --yes");
    assert_closed(open);
    command(&cluster, "PLAIN", "admin", "user revoke first --yes");
    assert!(scram(port, &token.token_id, &BASE64_STANDARD.encode(&token.hmac), ",tokenauth=true").is_none());
}

#[test]
fn the_first_users_are_created_once_and_no_later_node_restores_one() {
    let credentials = ["kept", "gone"].map(|name| format!("SCRAM-SHA-256=[name={name},password={PASSWORD}]"));
    let setting = format!("bootstrap.scram.users={}", credentials.join(","));
    let secret = format!("cluster.secret={}", BASE64_STANDARD.encode([7; 32]));
    let sasl = ["listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=SCRAM-SHA-256"];
    let settings = sasl.into_iter().chain(["http.authentication=none", setting.as_str(), secret.as_str()]);
    let args: Vec<&str> = settings.flat_map(|setting| ["--set", setting]).collect();
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    let logins = |port: u16| ["kept", "gone"].map(|user| scram(port, user, PASSWORD, "").is_some());
    cluster.launch_with(0, &args);
    cluster.wait_ready(0);
    assert_eq!(logins(cluster.nodes[0].kafka), [true, true]);
    command(&cluster, "SCRAM-SHA-256", "kept", "user delete gone --yes");

    cluster.kill(0);
    (0..2).for_each(|i| cluster.launch_with(i, &args));
    for i in 0..2 {
        cluster.wait_ready(i);
        assert_eq!(logins(cluster.nodes[i].kafka), [true, false]);
        let log = std::fs::read_to_string(cluster.log(i)).unwrap();
        assert!(log.contains("lack the SCRAM password") && !log.contains(PASSWORD), "{log}");
    }
}

#[test]
fn deleting_or_revoking_a_user_ends_only_its_tokens() {
    let cluster = start(1, &["delegation.token.secret.key=key"]);
    let port = cluster.nodes[0].kafka;
    assert_eq!(alter(port, vec![upsertion("a")], &[]), [0]);
    let tokens =
        ["a", "bob", "admin"].map(|user| call_on(&mut plain(port, user), 3, &CreateDelegationTokenRequest::default()));
    let logins = || {
        tokens
            .each_ref()
            .map(|token| scram(port, &token.token_id, &BASE64_STANDARD.encode(&token.hmac), ",tokenauth=true"))
    };
    let [deleted, revoked, of_admin] = logins().map(Option::unwrap);
    assert_eq!(alter(port, Vec::new(), &["a"]), [0]);
    assert_eq!(logins().map(|login| login.is_some()), [false, true, true]);
    command(&cluster, "PLAIN", "admin", "user revoke bob --yes");
    assert_eq!(logins().map(|login| login.is_some()), [false, false, true]);
    [deleted, revoked].into_iter().for_each(assert_closed);

    // Sends `GET /metrics` over the Kafka port (Rookery's API key 32000), and returns the HTTP
    // status. 421 directs the client to the HTTP port.
    let tunnel_status = |mut stream: TcpStream| {
        stream.write_all(b"\0\0\0\x18\x7d\0\0\0\0\0\0\x01\0\0\0\x0cGET /metrics").unwrap();
        let mut head = [0; 10];
        stream.read_exact(&mut head).unwrap();
        u16::from_be_bytes([head[8], head[9]])
    };
    assert_eq!([plain(port, "admin"), of_admin, plain(port, "eve")].map(tunnel_status), [200, 421, 403]);
}

#[test]
fn a_token_ends_with_its_renewer() {
    let cluster = start(1, &["delegation.token.secret.key=key"]);
    let port = cluster.nodes[0].kafka;
    assert_eq!(alter(port, vec![upsertion("a")], &[]), [0]);
    for (renewer, verb) in [("a", "delete"), ("bob", "revoke")] {
        let renewers = vec![CreatableRenewers { principal_type: "User".into(), principal_name: renewer.into() }];
        let token =
            call_on(&mut plain(port, "eve"), 3, &CreateDelegationTokenRequest { renewers, ..Default::default() });
        let log_in = || scram(port, &token.token_id, &BASE64_STANDARD.encode(&token.hmac), ",tokenauth=true");
        let holder = log_in().unwrap();
        command(&cluster, "PLAIN", "admin", &format!("user {verb} {renewer} --yes"));
        assert!(log_in().is_none(), "{verb}");
        assert_closed(holder);
    }
}

#[test]
fn a_user_can_delete_itself() {
    let cluster = start(1, &[]);
    let port = cluster.nodes[0].kafka;
    command(&cluster, "PLAIN", "admin", "acl allow a alter --cluster");
    // The response races with the closing of the connection.
    for mechanism in ["PLAIN", "SCRAM-SHA-256"].repeat(3) {
        assert_eq!(alter(port, vec![upsertion("a")], &[]), [0]);
        command(&cluster, mechanism, "a", "user delete a --yes");
        assert!(scram(port, "a", PASSWORD, "").is_none());
    }
}

#[test]
fn a_delegation_token_acts_as_its_owner_until_it_expires() {
    let cluster = start(
        1,
        &[
            "delegation.token.secret.key=key",
            "delegation.token.expiry.time.ms=600000",
            "delegation.token.max.lifetime.ms=900000",
        ],
    );
    let port = cluster.nodes[0].kafka;
    let [mut admin, mut bob, mut eve] = ["admin", "bob", "eve"].map(|user| plain(port, user));
    for (version, expiry_time_period_ms) in [(1, -1), (2, -1), (3, 200)] {
        let renewers = vec![CreatableRenewers { principal_type: "User".into(), principal_name: "bob".into() }];
        let create = CreateDelegationTokenRequest { renewers, max_lifetime_ms: i64::MAX, ..Default::default() };
        let token = call_on(&mut admin, version, &create);
        assert_eq!(
            [token.expiry_timestamp_ms, token.max_timestamp_ms].map(|at| at - token.issue_timestamp_ms),
            [600_000, 900_000]
        );
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA512, b"key"), token.token_id.as_bytes(), &token.hmac).unwrap();

        let password = BASE64_STANDARD.encode(&token.hmac);
        let log_in = |password: &str| scram(port, &token.token_id, password, ",tokenauth=true");
        assert!(log_in(PASSWORD).is_none() && scram(port, &token.token_id, &password, "").is_none());
        let mut holder = log_in(&password).unwrap();
        assert_eq!(call_on(&mut holder, 0, &DescribeUserScramCredentialsRequest::default()).error_code, 0);
        assert_eq!(
            call_on(&mut holder, version, &create).error_code,
            ErrorCode::DelegationTokenRequestNotAllowed.code()
        );

        let all = DescribeDelegationTokenRequest { owners: None };
        assert_eq!(call_on(&mut bob, version, &all).tokens[0].hmac, token.hmac);
        assert_eq!(call_on(&mut eve, version, &all).tokens, []);

        let version = version.min(2);
        let renew = RenewDelegationTokenRequest { hmac: token.hmac.clone(), renew_period_ms: i64::MAX };
        assert_eq!(call_on(&mut eve, version, &renew).error_code, ErrorCode::DelegationTokenOwnerMismatch.code());
        let renewed = call_on(&mut bob, version, &renew).expiry_timestamp_ms;
        assert!(token.expiry_timestamp_ms < renewed && renewed < token.max_timestamp_ms);
        let unknown = call_on(&mut bob, version, &RenewDelegationTokenRequest::default());
        assert_eq!(unknown.error_code, ErrorCode::DelegationTokenNotFound.code());

        let expire = ExpireDelegationTokenRequest { hmac: token.hmac.clone(), expiry_time_period_ms };
        assert_eq!(call_on(&mut bob, version, &expire).error_code, 0);
        assert_closed(holder);
        assert!(log_in(&password).is_none());
    }
}

/// The flood comes from the valid client's address, for its user, and exceeds `max.connections`.
#[test]
fn a_thousand_stalled_and_failing_logins_neither_lock_out_a_client_nor_cause_a_failover() {
    const FLOOD: usize = 1000;
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    rustix::process::setrlimit(
        rustix::process::Resource::Nofile,
        rustix::process::Rlimit { current: limit.maximum, ..limit },
    )
    .unwrap();
    let cluster = start(3, &["max.connections=400"]);
    let target = cluster.until("a controller", || cluster.controller(0));
    let port = cluster.nodes[target].kafka;
    assert_eq!(alter(port, vec![upsertion("a"), upsertion("b")], &[]), [0, 0]);
    let mut established = plain(port, "admin");
    // Other events, such as a late heartbeat, depend on the load of the machine.
    let failovers = || {
        let fences = cluster.get(target, "/admin/v1/events?kind=broker_fenced").unwrap()["events"].take();
        (fences, cluster.view(target).unwrap()["quorum"]["term"].as_u64().unwrap())
    };
    let before = failovers();

    let begin = request_frame(&SaslHandshakeRequest { mechanism: "PLAIN".into() }, 0, 1, None).unwrap().into_bytes();
    let wrong = [&begin[..], b"\0\0\0\x0a\0a\0hunter2"].concat();
    // Three logins that stall (at once, after the handshake, and inside a frame), and two that
    // fail.
    let attempts: [&[u8]; 5] = [b"", &begin, &500_000_u32.to_be_bytes(), &wrong, &wrong];
    let connect = |bytes: &&[u8]| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.write_all(bytes).unwrap();
        stream
    };
    let _flood: Vec<TcpStream> = attempts.iter().cycle().take(FLOOD).map(connect).collect();
    let _valid = [scram(port, "a", PASSWORD, "").unwrap(), plain(port, "b")];
    let log = || std::fs::read_to_string(cluster.log(target)).unwrap();
    let failures = || log().matches("authentication failed").count();
    assert!(failures() < FLOOD, "the valid clients had to wait for the whole flood");

    cluster.until("every login of the flood has ended", || (failures() >= FLOOD).then_some(()));
    assert_eq!(call_on(&mut established, 12, &MetadataRequest::default()).brokers.len(), 3);
    assert_eq!(failovers(), before);
    assert_eq!(log().matches("listener=PLAINTEXT").count(), FLOOD);
    assert!(!log().contains("hunter2") && !log().contains(PASSWORD));
}
