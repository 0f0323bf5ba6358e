//! `rookery user`, `acl`, `quota` and `doctor`, and other commands over TLS and SASL.

use super::{PASSWORD, secured_node};
use crate::harness::{Cluster, Role, rookery, run_as};
use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;

/// Runs a command with the password as its input, and checks its exit code and a part of its text.
#[track_caller]
pub fn expect(cluster: &Cluster, config: &Path, command: &str, code: i32, part: &str) -> String {
    let output = cluster.rookery_as(config, &command.split(' ').collect::<Vec<_>>(), &format!("{PASSWORD}\n"));
    let text = String::from_utf8([&output.stdout[..], &output.stderr].concat()).unwrap();
    assert!(output.status.code() == Some(code) && text.contains(part), "{command}: {}\n{text}", output.status);
    assert!(command.starts_with("consume") || !text.contains(PASSWORD), "{command}: {text}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn users_acls_and_quotas_are_managed_and_a_lockout_is_recovered() {
    let cluster = secured_node(&[]);
    let admin = cluster.security_file("client.properties");
    let alice = cluster.client_config("alice", PASSWORD);
    for (config, command, code, part) in [
        (&alice, "topic list", 1, "SASL_AUTHENTICATION_FAILED"),
        (&admin, "user create alice", 0, ""),
        (&admin, "user create alice", 1, "set-password"),
        (&admin, "user set-password bob", 3, "no user bob"),
        (&admin, "user create bob --iterations 1", 2, "iterations"),
        (&admin, "user list", 0, "alice"),
        (&admin, "topic create a.t --partitions 1", 0, ""),
        (&alice, "produce a.t", 1, "AUTHORIZATION_FAILED"),
        (&admin, "acl allow user:alice read --topic t", 2, r#"enter "User:alice""#),
        (&admin, "acl allow alice read --topic a,b", 2, "one ACL for each"),
        (&admin, "quota set --user Group:ops request_percentage=5", 1, "set one for each member"),
        (&admin, "acl allow alice read --topic a.*", 2, "--prefixed"),
        (&admin, "acl allow alice read,write --topic a. --group a. --prefixed", 0, "PREFIXED"),
        (&alice, "produce a.t", 0, ""),
        (&alice, "consume a.t --group a.g --from-beginning -e", 0, PASSWORD),
        (&alice, "cluster", 1, "lacks Describe on the cluster"),
        (&admin, "acl deny alice write --topic a.t --host 192.0.2.0/24", 0, "DENY"),
        (&admin, "acl check alice write --topic a.t", 0, "allowed"),
        (&admin, "acl check alice write --topic a.t --host 192.0.2.1", 1, "192.0.2.0/24"),
        (&admin, "acl delete", 2, "--principal"),
        (&admin, "acl delete --topic a.t", 0, "deleting DENY"),
        (&admin, "acl list --topic a.t", 0, "PREFIXED"),
        (&admin, "quota set --user alice --default-client-id producer_byte_rate=1MiB", 0, ""),
        (&admin, "quota list", 0, "1048576"),
        (&admin, "quota delete --user alice", 3, "no such quota"),
        (&admin, "quota delete --user alice --default-client-id", 0, ""),
        (&admin, "user delete alice", 0, ""),
        (&alice, "topic list", 1, "SASL_AUTHENTICATION_FAILED"),
        (&admin, "user delete admin", 1, "no other user can administer the cluster"),
        (&admin, "acl delete --principal admin", 1, "no other user can administer the cluster"),
        (&admin, "acl deny Group:interns alter --cluster", 0, ""),
        (&admin, "user add-group admin interns", 1, "no other user can administer the cluster"),
        (&admin, "acl deny * all --cluster", 1, "repeat the command with --yes"),
        (&admin, "acl deny * all --cluster --yes", 0, ""),
        (&admin, "acl list", 1, "CLUSTER_AUTHORIZATION_FAILED"),
    ] {
        expect(&cluster, config, command, code, part);
    }
    fs::write(cluster.security_file("wrong.secret"), "A".repeat(43) + "=").unwrap();
    let recover = |file| {
        format!(
            "user recover root --generate --peer 127.0.0.1:{} --secret-file {}",
            cluster.nodes[0].peer,
            cluster.security_file(file).display()
        )
    };
    expect(&cluster, &alice, &recover("wrong.secret"), 1, "does not have this cluster secret");
    let password = expect(&cluster, &alice, &recover("cluster.secret"), 0, "denies ALL on the cluster");
    expect(&cluster, &cluster.client_config("root", password.trim()), "acl list", 0, "User:root");
}

#[test]
fn of_two_creations_of_a_user_only_the_first_succeeds() {
    let cluster = secured_node(&[]);
    let [admin, pipe] = ["client.properties", "password.pipe"].map(|name| cluster.security_file(name));
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let (binary, bootstrap) = (&cluster.binary, cluster.bootstrap());
    let args = ["user", "create", "alice", "--password-file", pipe.to_str().unwrap(), "--bootstrap", &bootstrap];
    let output = std::thread::scope(|scope| {
        let second = scope.spawn(|| run_as(Some(&admin), binary, &args, ""));
        // This waits until the command reads its password, after it has found no such user.
        let mut password = fs::File::options().write(true).open(&pipe).unwrap();
        expect(&cluster, &admin, "user create alice", 0, "");
        password.write_all(b"another").unwrap();
        drop(password);
        second.join().unwrap()
    });
    assert!(String::from_utf8_lossy(&output.stderr).contains("the user exists"), "{output:?}");
    expect(&cluster, &cluster.client_config("alice", PASSWORD), "cluster", 1, "lacks Describe on the cluster");
}

#[test]
fn apply_refuses_what_matches_no_client_and_warns_of_a_lockout() {
    let cluster = secured_node(&[]);
    let admin = cluster.security_file("client.properties");
    let file = cluster.security_file("access.yaml");
    for (text, code, part) in [
        ("acls: [{principal: 'user:erin', allow: read, topic: t}]", 1, r#"enter "User:erin""#),
        ("acls: [{principal: erin, allow: read, topic: 'orders, secret'}]", 1, "one ACL for each"),
        ("quotas: [{user: 'User:erin', producer_byte_rate: 1000}]", 1, "without its prefix"),
        ("acls: [{principal: '*', deny: alter, cluster: true}]", 5, "no other user can administer"),
    ] {
        fs::write(&file, text).unwrap();
        let dry_run = if code == 5 { " --dry-run" } else { "" };
        expect(&cluster, &admin, &format!("apply {}{dry_run}", file.display()), code, part);
    }
    assert!(!expect(&cluster, &admin, "acl list", 0, "User:admin").contains("erin"));
}

#[test]
fn commands_use_each_mechanism_and_reauthenticate() {
    // A client renews after three quarters of this, which leaves a quarter for delays.
    let cluster = secured_node(&["connections.max.reauth.ms=10000"]);
    let config = cluster.security_file("other.properties");
    let librdkafka = fs::read_to_string(cluster.security_file("kcat.properties")).unwrap();
    for (setting, code, part) in [
        ("sasl.mechanism=PLAIN", 0, "ready"),
        ("sasl.mechanism=SCRAM-SHA-256", 0, "ready"),
        ("sasl.mechanism=GSSAPI", 2, "sasl.mechanism"),
        ("ssl.ca.location=", 4, "certificate"),
        ("security.protocol=PLAINTEXT", 4, "uses TLS"),
    ] {
        fs::write(&config, format!("{librdkafka}{setting}")).unwrap();
        expect(&cluster, &config, "health", code, part);
    }
    let bench = "bench end-to-end --rate 20 --duration 12s --warm-up 1ms --partitions 1 --output json";
    let report = expect(&cluster, &cluster.security_file("client.properties"), bench, 0, "");
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!([&report["produced"]["errors"], &report["consumed"]["errors"]], [&json!({}); 2], "{report}");
}

#[test]
fn doctor_refuses_a_peer_mode_that_would_cut_the_node_off() {
    let secret = format!("--set=cluster.secret={}=", &"k3Qw".repeat(11)[1..]);
    let refusal = |cluster: &Cluster, flags: &str| {
        let line = format!("doctor --bootstrap {} --output=json {flags} --data-dir", cluster.bootstrap());
        let data = cluster.data_dir(0);
        let output = rookery(&Vec::from_iter(line.split_whitespace().chain(data.to_str())), "");
        let findings: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        let finding = findings.into_iter().find(|finding| finding["what"] == "peer.security")?;
        assert_eq!(finding["verdict"], "failed");
        Some(finding["found"].to_string())
    };
    let open = Cluster::start(1);
    let with_mode = |id, mode| refusal(&open, &format!("--node-id {id} {secret} --set=peer.security={mode}"));
    for mode in ["send", "require"] {
        assert!(with_mode(2, mode).expect(mode).contains("=accept first"));
    }
    assert_eq!([with_mode(2, "accept"), with_mode(1, "require")], [None, None]);

    let mut secured = Cluster::planned(&[Role::Both]);
    secured.launch_with(0, &[&secret, "--set=peer.security=send"]);
    secured.wait_ready(0);
    assert!(refusal(&secured, "--node-id 2").expect("no secret").contains("set cluster.secret.file"));
    assert_eq!(refusal(&secured, ""), None);
}

#[test]
fn doctor_names_the_clients_that_enforcement_would_stop() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &["--set=authorizer.class.name=standard", "--set=authorizer.mode=log"]);
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "orders"], "");
    let output = rookery(
        &[
            "doctor",
            "--bootstrap",
            &cluster.bootstrap(),
            "--data-dir",
            cluster.data_dir(0).to_str().unwrap(),
            "--output=json",
        ],
        "",
    );
    let findings: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    for (what, part) in
        [("anonymous clients", "127.0.0.1 on PLAINTEXT"), ("would-be denials", "Topic:orders for User:ANONYMOUS")]
    {
        let finding = findings.iter().find(|finding| finding["what"] == what).unwrap();
        assert!(finding["verdict"] == "warning" && finding["found"].to_string().contains(part), "{finding}");
    }
}
