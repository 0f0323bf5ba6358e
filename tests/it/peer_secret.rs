//! A node that secures its clients admits no peer without the cluster secret.

use crate::authentication::{launch, start};
use crate::harness::{Cluster, Role, refused, rookery, server_args};
use rookery_base::config::GENERATED_SECRET;
use std::fs;
use std::os::unix::fs::PermissionsExt;

const AUTHORIZER: [&str; 2] = ["--set=authorizer.class.name=standard", "--set=super.users=User:ANONYMOUS"];
const REMEDY: &str = "rookery security secret create FILE";

fn refusal(cluster: &Cluster, i: usize, settings: &[&str]) -> (String, Option<i32>) {
    let node = &cluster.nodes[i];
    let ports = [node.kafka, node.peer, node.http];
    let mut args = server_args(i + 1, node.role, &cluster.data_dir(i), ports, &cluster.voters());
    args.extend(settings.iter().map(|setting| (*setting).to_owned()));
    refused(&args)
}

fn has_logged(cluster: &Cluster, i: usize, text: &str) -> Option<()> {
    fs::read_to_string(cluster.log(i)).unwrap().contains(text).then_some(())
}

#[test]
fn several_nodes_that_restrict_their_clients_do_not_start_without_a_secret() {
    let cluster = Cluster::planned(&[Role::Both, Role::Broker, Role::Controller]);
    let sasl = ["--set=listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "--set=sasl.enabled.mechanisms=PLAIN"];
    let certificates = ["--set=listener.security.protocol.map=PLAINTEXT:SSL", "--set=ssl.client.auth=required"];
    for (i, settings) in [(0, sasl), (0, certificates), (0, AUTHORIZER), (1, sasl), (2, AUTHORIZER)] {
        let (line, code) = refusal(&cluster, i, &settings);
        assert!(line.contains(REMEDY) && line.contains("peer.security=accept"), "{line}");
        assert!(code == Some(2) && !cluster.data_dir(i).exists());
    }
}

#[test]
fn a_sole_voter_generates_its_secret_and_admits_only_a_broker_that_has_it() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    cluster.launch_with(0, &AUTHORIZER);
    cluster.wait_ready(0);
    let file = cluster.data_dir(0).join(GENERATED_SECRET);
    let secret = cluster.until("the secret is stored", || fs::read(&file).ok());
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    cluster.launch(1);
    cluster.until("the broker is refused", || has_logged(&cluster, 1, "share no cluster secret"));
    assert!(cluster.not_ready(1).is_some());
    cluster.kill(1);
    cluster.launch_with(1, &[&format!("--set=cluster.secret.file={}", file.display())]);
    cluster.wait_ready(1);

    cluster.kill(0);
    cluster.launch_with(0, &AUTHORIZER);
    cluster.wait_ready(0);
    assert!(fs::read(&file).unwrap() == secret);
    let verify = || cluster.rookery_fallible(&["audit", "verify", "--http", &cluster.url(0, "")], "");
    cluster.until("both nodes have an intact audit log", || verify().status.success().then_some(()));
}

#[test]
fn a_node_that_lists_only_itself_does_not_lock_out_the_nodes_that_have_joined_it() {
    for role in [Role::Broker, Role::Both] {
        let mut cluster = Cluster::planned(&[Role::Both, role]);
        cluster.listed = 1;
        cluster.launch_all();
        if role == Role::Both {
            cluster.until("the voter is added", || cluster.add_voter(1, 0).status.success().then_some(()));
        }
        assert!(cluster.terminate(0).success());
        let (output, _) = refusal(&cluster, 0, &AUTHORIZER);
        assert!(output.contains("with node 2") && output.contains(REMEDY), "{output}");
        assert!(!cluster.data_dir(0).join(GENERATED_SECRET).exists() && !cluster.data_dir(0).join("audit").exists());
    }
}

#[test]
fn the_generated_secret_recovers_the_admin_and_stays_out_of_a_new_cluster() {
    let mut cluster = start(1, &[]);
    let data_dir = cluster.data_dir(0);
    let file = data_dir.join(GENERATED_SECRET);
    let secret = cluster.until("the secret is stored", || fs::read(&file).ok());
    let peer = format!("--peer=127.0.0.1:{}", cluster.nodes[0].peer);
    let secret_file = format!("--secret-file={}", file.display());
    let output = rookery(&["user", "recover", "root", "--generate", &secret_file, &peer], "");
    assert!(output.status.success(), "{output:?}");

    assert!(cluster.terminate(0).success());
    let output =
        rookery(&["restore", "--new-cluster", &format!("--data-dir={}", data_dir.display()), &peer, "--yes"], "");
    assert!(output.status.success(), "{output:?}");
    launch(&mut cluster, &[]);
    assert!(cluster.until("the copy has a secret", || fs::read(&file).ok()) != secret);
}
