//! What fixtures hold from `metadata.version` 5 on: users, ACLs, quotas, delegation tokens, the
//! audit log and the balancer's state.
//!
//! A fixture is a data directory of a release, which every later release must open.

use super::contents::SETTINGS;
use super::{archives, extract};
use crate::harness::{Cluster, call, call_on, free_ports};
use crate::released::{command, try_command};
use aws_lc_rs::hmac;
use rookery_protocol::messages::alter_user_scram_credentials::ScramCredentialUpsertion;
use rookery_protocol::messages::{
    AlterUserScramCredentialsRequest, CreateDelegationTokenRequest, DescribeDelegationTokenRequest,
    SaslAuthenticateRequest, SaslHandshakeRequest,
};
use std::fs;
use std::net::TcpStream;

pub const METADATA_VERSION: i16 = 5;
/// The first is stored in the metadata snapshot, the second in the log after it.
pub const USERS: [&str; 2] = ["early", "late"];
/// The line that [`command`] writes to standard input.
pub const PASSWORD: &str = "record";
const CLUSTER_SECRET: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
const TOKEN_KEY: &str = "fixture";

/// Server arguments that add SASL on `port`. The first admin's password file is not created here.
pub fn arguments(cluster: &Cluster, port: u16) -> Vec<String> {
    let [secret, password] = ["secret", "password"].map(|extension| cluster.log(0).with_extension(extension));
    fs::write(&secret, CLUSTER_SECRET).unwrap();
    let settings = [
        &format!("listeners=PLAINTEXT://127.0.0.1:{},SASL_PLAINTEXT://127.0.0.1:{port}", cluster.nodes[0].kafka),
        &format!("cluster.secret.file={}", secret.display()),
        &format!("delegation.token.secret.key={TOKEN_KEY}"),
        &format!("bootstrap.admin.password.file={}", password.display()),
        "bootstrap.admin.user=admin",
        "sasl.enabled.mechanisms=PLAIN",
        "authorizer.class.name=standard",
        "super.users=User:ANONYMOUS",
        "http.authentication=optional",
    ];
    settings.map(|setting| format!("--set={setting}")).into()
}

pub fn write_admin_password(cluster: &Cluster) {
    fs::write(cluster.log(0).with_extension("password"), PASSWORD).unwrap();
}

fn login(port: u16, user: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    call_on(&mut stream, 1, &SaslHandshakeRequest { mechanism: "PLAIN".into() });
    let request = SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{PASSWORD}").into() };
    assert_eq!(call_on(&mut stream, 2, &request).error_code, 0, "{user} cannot log in");
    stream
}

pub fn write(cluster: &Cluster, port: u16, user: &str) {
    command(cluster, &format!("user create {user} --bootstrap"));
    command(cluster, &format!("acl allow {user} read --topic topic- --prefixed --bootstrap"));
    command(cluster, &format!("acl deny {user} read --topic topic-1 --bootstrap"));
    command(cluster, &format!("quota set --user {user} producer_byte_rate=424242 --bootstrap"));
    assert_eq!(call_on(&mut login(port, user), 3, &CreateDelegationTokenRequest::default()).error_code, 0);
}

pub fn write_balancer_state(cluster: &Cluster) {
    command(cluster, "balancer mode advise --http");
    command(cluster, "broker maintenance 1 --force --http");
}

/// Starts each fixture that has an audit log, after `prepare`, and returns it with its SASL port.
pub fn opened(prepare: fn(&Cluster)) -> Vec<(Cluster, u16)> {
    let start = |mut cluster: Cluster| {
        prepare(&cluster);
        let [port] = free_ports();
        let more = arguments(&cluster, port);
        cluster.launch_with(0, &more.iter().map(String::as_str).chain(SETTINGS.iter().copied()).collect::<Vec<_>>());
        cluster.wait_ready(0);
        (cluster, port)
    };
    let extracted = archives().into_iter().map(|archive| extract(&archive));
    let opened: Vec<_> = extracted.filter(|cluster| cluster.data_dir(0).join("audit").exists()).map(start).collect();
    assert!(!opened.is_empty());
    opened
}

#[test]
fn stored_security_and_balancer_state_still_applies() {
    for (cluster, port) in opened(|_| ()) {
        login(port, "admin");
        for user in USERS {
            let may_read =
                |topic| try_command(&cluster, &format!("acl check {user} read --topic {topic} --http")).is_ok();
            assert_eq!(["topic-0", "topic-1", "batches"].map(may_read), [true, false, false]);
            let tokens = call_on(&mut login(port, user), 3, &DescribeDelegationTokenRequest { owners: None }).tokens;
            let [token] = &tokens[..] else { panic!("{user} has {} tokens", tokens.len()) };
            let key = hmac::Key::new(hmac::HMAC_SHA512, TOKEN_KEY.as_bytes());
            hmac::verify(&key, token.token_id.as_bytes(), &token.hmac).unwrap();
            assert_eq!(token.expiry_timestamp - token.issue_timestamp, 86_400_000);
        }
        assert_eq!(command(&cluster, "quota list --bootstrap").to_string().matches("424242").count(), USERS.len());
        command(&cluster, "audit verify --http");
        assert_eq!(command(&cluster, "balancer status --http")["mode"], "advise");
        assert!(cluster.get(0, "/admin/v1/why/brokers/1").unwrap().to_string().contains("in maintenance until"));
    }
}

/// The anchor is the hash of a recent audit entry, stored in the metadata log.
#[test]
fn a_stored_anchor_reveals_a_missing_audit_log() {
    for (cluster, _) in opened(|cluster| fs::remove_dir_all(cluster.data_dir(0).join("audit")).unwrap()) {
        let error = try_command(&cluster, "audit verify --http").unwrap_err();
        assert!(error.contains("tampered with"), "{error}");
    }
}

#[test]
fn setting_one_mechanism_ends_a_stored_password() {
    for (cluster, _) in opened(|_| ()) {
        // Mechanism 1 is SCRAM-SHA-256, and 2 is SCRAM-SHA-512.
        for (user, first, second) in [("admin", 2, 1), (USERS[0], 1, 2)] {
            // Returns the number of the user's credentials.
            let set = |mechanism: i8, salt: &str| {
                let upsertions = vec![ScramCredentialUpsertion {
                    name: user.into(),
                    mechanism,
                    iterations: 4096,
                    salt: salt.repeat(25).into(),
                    salted_password: vec![1_u8; 32 * mechanism as usize].into(),
                }];
                let request = AlterUserScramCredentialsRequest { upsertions, ..Default::default() };
                assert_eq!(call(cluster.nodes[0].kafka, 0, &request).results[0].error_code, 0);
                let users = command(&cluster, "user list --bootstrap");
                let listed = users.as_array().unwrap().iter().find(|listed| listed["name"] == user).unwrap();
                listed["mechanisms"].as_object().unwrap().len()
            };
            assert_eq!(set(first, "a"), 1, "{user} keeps the old password");
            assert_eq!([set(second, "b"), set(first, "c"), set(second, "d")], [2; 3], "these are set separately");
        }
    }
}
