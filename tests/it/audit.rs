//! The audit log, the first admin and token expiry on secured clusters.

use crate::harness::{Cluster, Role, call_on, rookery};
use crate::raw_clients::streams_join;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use rookery_protocol::messages::streams_group_heartbeat::{Subtopology, TopicInfo};
use rookery_protocol::messages::{
    AlterReplicaLogDirsRequest, CreateDelegationTokenRequest, FindCoordinatorRequest, RenewDelegationTokenRequest,
};
use serde_json::Value;
use std::fs;

const PASSWORD: &str = "a-planted-password";

fn run(cluster: &Cluster, command: &str) -> String {
    String::from_utf8(cluster.rookery(&command.split(' ').collect::<Vec<_>>(), PASSWORD).stdout).unwrap()
}

/// Runs `rookery audit verify` through the first node, and checks its exit code.
fn verify(cluster: &Cluster) -> Value {
    let output = cluster.rookery_fallible(&["audit", "verify", "--output", "json", "--http", &cluster.url(0, "")], "");
    let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    assert_eq!(result["intact"], output.status.success());
    result
}

/// A secured cluster whose nodes are not launched yet.
fn planned(roles: &[Role]) -> Cluster {
    let mut cluster = Cluster::planned(roles);
    cluster.secure();
    cluster
}

#[test]
fn any_node_lists_the_entries_and_detects_a_removed_tail() {
    let mut cluster = planned(&[Role::Controller, Role::Broker]);
    cluster.launch_all();
    for command in ["user create alice", "topic create t --partitions 1", "quota set --user bob request_percentage=5"] {
        run(&cluster, command);
    }
    run(&cluster, "acl allow alice describe --topic t");
    for password in ["a-planted-mistake", PASSWORD] {
        assert!(
            !cluster.rookery_as(&cluster.client_config("alice", password), &["produce", "t"], "x").status.success()
        );
    }
    let dirs = [cluster.data_dir(1), cluster.data_dir(1).join("unknown")].map(|path| AlterReplicaLogDir {
        path: path.to_str().unwrap().into(),
        topics: vec![AlterReplicaLogDirTopic { name: "t".into(), partitions: vec![0] }],
    });
    let moves = AlterReplicaLogDirsRequest { dirs: dirs.into() };
    let mut admin = cluster.login(1, "admin", &cluster.admin_password());
    cluster.until("the replica exists", || {
        (call_on(&mut admin, 2, &moves).results[0].partitions[0].error_code == 0).then_some(())
    });
    let listed = run(&cluster, &format!("audit list --limit 500 --http {}", cluster.url(0, "")));
    let words = listed.split_whitespace().collect::<Vec<_>>().join(" ");
    for expected in [
        "change success CreateFirstAdmin User:admin",
        "2 change success User:admin 127.0.0.1 AlterUserScramCredentials User:alice set Sha512",
        "2 change success User:admin 127.0.0.1 CreateTopics Topic:t partitions=1",
        "2 change success User:admin 127.0.0.1 AlterReplicaLogDirs Topic:t partitions=[0] log_dir=/",
        "2 change failure User:admin 127.0.0.1 AlterReplicaLogDirs Topic:t",
        "AlterClientQuotas Quota:user=bob request_percentage=5",
        "CreateAcls Topic:t permission=Allow operation=Describe pattern=Literal host=* principal=User:alice",
        "2 login failure User:alice 127.0.0.1 SCRAM-SHA-512",
        "2 login success User:alice 127.0.0.1 SCRAM-SHA-512",
        "2 denial denied User:alice",
    ] {
        assert!(words.contains(expected), "{expected} is not in\n{listed}");
    }
    for query in ["limit=0", "limit=1001", "after=x", "kind=x", "x=1"] {
        let response = cluster.agent().get(cluster.url(0, &format!("/admin/v1/audit?{query}"))).call();
        assert!(matches!(response, Err(ureq::Error::StatusCode(400))), "{query}");
    }

    // The anchor is the hash of a recent entry, stored in the metadata log. An audit file that is
    // cut short still verifies by itself, so only the anchor reveals the cut.
    cluster.until("the log is anchored", || verify(&cluster)["logs"][1]["anchored_sequence"].as_u64());
    cluster.kill(1);
    assert_eq!(verify(&cluster)["unavailable"][0]["node"], 2);
    let directory = cluster.data_dir(1).join("audit");
    let [dir, secret] = [directory.clone(), cluster.security_file("cluster.secret")].map(|p| p.display().to_string());
    let is_intact = || rookery(&["audit", "verify", "--dir", &dir, "--secret-file", &secret], "").status.success();
    let file = directory.join("audit-0000000001.jsonl");
    let text = fs::read_to_string(&file).unwrap();
    assert!(!text.contains("a-planted") && !text.contains(&cluster.admin_password()));
    fs::write(&file, text.split_inclusive('\n').next().unwrap()).unwrap();
    assert!(is_intact(), "only the anchor shows it");
    cluster.launch(1);
    cluster.wait_ready(1);
    cluster.until("the node has recorded the loss", || (!is_intact()).then_some(()));
    let logs =
        cluster.until("both nodes respond", || Some(verify(&cluster)["logs"].take()).filter(|l| l[1] != Value::Null));
    assert_eq!([0, 1].map(|i| logs[i]["problems"].to_string().contains("removed")), [false, true]);
}

#[test]
fn the_first_admin_needs_its_password_file_exactly_once() {
    let mut cluster = planned(&[Role::Both]);
    let other = cluster.security_file("other.password");
    let setting = format!("bootstrap.admin.password.file={}", other.display());
    cluster.launch_with(0, &["--set", &setting]);
    cluster
        .until("the start fails", || cluster.tail(0).contains("rookery: bootstrap.admin.password.file").then_some(()));
    cluster.kill(0);
    cluster.launch_all();
    // First the file is missing, then it has another password.
    for _ in 0..2 {
        cluster.kill(0);
        cluster.launch_with(0, &["--set", &setting]);
        cluster.wait_ready(0);
        cluster.login(0, "admin", &cluster.admin_password());
        fs::write(&other, PASSWORD).unwrap();
    }
    assert_eq!(verify(&cluster)["intact"], true, "crashes are not tampering");
}

#[test]
fn expired_delegation_tokens_are_removed() {
    let mut cluster = planned(&[Role::Both]);
    cluster.launch_with(0, &["--set", "delegation.token.expiry.check.interval.ms=50"]);
    cluster.wait_ready(0);
    let mut admin = cluster.login(0, "admin", &cluster.admin_password());
    let token = call_on(&mut admin, 3, &CreateDelegationTokenRequest { max_lifetime_ms: 100, ..Default::default() });
    assert_eq!(token.error_code, 0);
    let renew = RenewDelegationTokenRequest { hmac: token.hmac, renew_period_ms: 100 };
    cluster.until("the token is removed", || {
        (call_on(&mut admin, 2, &renew).error_code == ErrorCode::DelegationTokenNotFound.code()).then_some(())
    });
    assert!(run(&cluster, "audit list --kind change --outcome success").contains(token.token_id.as_str()));
}

#[test]
fn the_internal_topics_of_a_streams_group_are_audited_and_count_as_mutations() {
    let mut cluster = planned(&[Role::Both]);
    cluster.launch_all();
    run(&cluster, "topic create input --partitions 1");
    run(&cluster, "quota set --user admin controller_mutation_rate=0.001");
    let changelog = |name: &str| TopicInfo { name: name.into(), ..Default::default() };
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["input".into()],
        state_changelog_topics: vec![changelog("changelog-a"), changelog("changelog-b")],
        ..Default::default()
    };
    let join = streams_join("app", subtopology);
    let mut admin = cluster.login(0, "admin", &cluster.admin_password());
    cluster.until("the second changelog exceeds the quota", || {
        call_on(&mut admin, 3, &FindCoordinatorRequest { key: "app".into(), ..Default::default() });
        format!("{:?}", call_on(&mut admin, 0, &join).status).contains("THROTTLING_QUOTA_EXCEEDED").then_some(())
    });
    for command in ["topic list", "audit list --kind change"] {
        let listed = run(&cluster, command);
        assert!(listed.contains("changelog-a") && !listed.contains("changelog-b"), "{listed}");
    }
}
