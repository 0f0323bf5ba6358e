//! `rookery security`, certificates on a running node, and the move from plaintext to secured.

use crate::harness::{Cluster, Role, Stream, call_on, expected, free_ports, refused, rookery, server_args};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, DescribeLogDirsRequest, MetadataRequest,
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

fn logged(cluster: &Cluster, i: usize, text: &str) -> usize {
    fs::read_to_string(cluster.log(i)).unwrap().matches(text).count()
}

fn flags<'a>(settings: &[&'a str]) -> Vec<&'a str> {
    settings.iter().flat_map(|setting| ["--set", setting]).collect()
}

#[test]
fn security_files_are_private_and_never_overwritten_by_mistake() {
    let mut cluster = Cluster::planned(&[]);
    cluster.secure();
    let [directory, secret] = ["", "cluster.secret"].map(|name| cluster.security_file(name).display().to_string());
    let files = || fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
    let contents = || files().map(|path| fs::read(path).unwrap()).collect::<Vec<_>>();
    assert!(mode(directory.as_ref()) == 0o700 && files().all(|path| mode(&path) == 0o600));
    let before = contents();
    for (arguments, cause) in [
        (&["init", &directory][..], "nothing was changed"),
        (&["certificate", &directory, "node"], "--replace"),
        (&["certificate", &directory, "ca", "--replace"], "is the CA"),
        (&["certificate", &directory, "a/b"], "letters"),
        (&["certificate", &directory, "a", "--host", "localhost:9092"], "without a port"),
        (&["secret", "create", &secret], "exists"),
        (&["secret", "retire", &secret], "is `add`"),
    ] {
        let output = rookery(&[&["security"], arguments].concat(), "");
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
    }
    assert!(contents() == before);
}

#[test]
fn a_security_setting_that_cannot_be_honoured_stops_the_start() {
    let cluster = Cluster::planned(&[]);
    let ports = free_ports();
    for (setting, cause) in [
        ("listener.security.protocol.map=PLAINTEXT:SSL", "ssl.keystore.location is not set"),
        ("http.ssl.enable=true", "ssl.keystore.location is not set"),
        ("cluster.secret.file=/dev/null", "expected a cluster secret"),
        ("http.oidc.issuer=http://localhost:1 http.oidc.client.id=console", "set authorizer.class.name"),
        (
            "http.oidc.issuer=http://localhost:1 http.oidc.client.id=console http.oidc.groups.claim=groups \
             http.sasl.oauthbearer.jwks.endpoint.url=http://localhost:1",
            "set sasl.oauthbearer.groups.claim.name without a prefix",
        ),
    ] {
        let mut args = server_args(1, Role::Both, &cluster.data_dir(0), ports, "");
        args.extend(setting.split(' ').map(|setting| format!("--set={setting}")));
        let (line, code) = refused(&args);
        assert!(line.contains(cause) && code == Some(2) && !cluster.data_dir(0).exists(), "{line}");
    }
}

/// Writes a revocation list of the cluster's CA with the certificates of `names`.
fn revoke(cluster: &Cluster, names: &[&str]) {
    let read = |name: &str| fs::read_to_string(cluster.security_file(name)).unwrap();
    let this_update = rcgen::date_time_ymd(2020, 1, 1);
    let entry = |name: &&str| {
        let der = CertificateDer::from_pem_slice(read(&format!("{name}.pem")).as_bytes()).unwrap();
        let serial_number = x509_parser::parse_x509_certificate(&der).unwrap().1.raw_serial().to_vec().into();
        rcgen::RevokedCertParams {
            serial_number,
            revocation_time: this_update,
            reason_code: None,
            invalidity_date: None,
        }
    };
    let list = rcgen::CertificateRevocationListParams {
        this_update,
        next_update: rcgen::date_time_ymd(2100, 1, 1),
        crl_number: 1u64.into(),
        issuing_distribution_point: None,
        revoked_certs: names.iter().map(entry).collect(),
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    let ca = rcgen::Issuer::from_ca_cert_pem(&read("ca.pem"), rcgen::KeyPair::from_pem(&read("ca.key")).unwrap());
    fs::write(cluster.security_file("ca.crl"), list.signed_by(&ca.unwrap()).unwrap().der()).unwrap();
}

/// Starts a node. Also returns the port of its listener that requires a certificate.
fn node_with_revocation_list() -> (Cluster, u16) {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.secure();
    revoke(&cluster, &[]);
    let [mutual] = free_ports();
    let listeners = format!("listeners=SASL_SSL://127.0.0.1:{},SSL://127.0.0.1:{mutual}", cluster.nodes[0].kafka);
    let crl = format!("ssl.crl.location={}", cluster.security_file("ca.crl").display());
    cluster.launch_with(0, &flags(&[&listeners, &crl, "ssl.client.auth=required", "http.ssl.client.auth=requested"]));
    cluster.wait_ready(0);
    (cluster, mutual)
}

#[test]
fn a_revoked_certificate_loses_its_connections_and_doctor_names_it() {
    let (cluster, mutual) = node_with_revocation_list();
    let [mut kept, mut revoked] = ["kept", "revoked"].map(|name| cluster.connect_tls(mutual, Some(name)));
    for client in [&mut kept, &mut revoked] {
        call_on(client, 12, &MetadataRequest::default());
    }
    let mut late = cluster.connect_tls(cluster.nodes[0].http, Some("late"));
    let mut http = cluster.connect_tls(cluster.nodes[0].http, Some("http"));
    http.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    http.read_exact(&mut [0]).unwrap();

    revoke(&cluster, &["revoked", "http", "late"]);
    cluster.signal(0, "HUP");
    for mut client in [revoked, http] {
        let end = client.read_to_end(&mut Vec::new());
        assert!(!end.is_err_and(|error| error.kind() == ErrorKind::WouldBlock));
    }
    assert!(late.read(&mut [0]).unwrap_err().to_string().contains("CertificateRevoked"));
    assert_eq!(call_on(&mut kept, 12, &MetadataRequest::default()).brokers.len(), 1);
    cluster.until("three log lines", || (logged(&cluster, 0, "is revoked") == 3).then_some(()));
    let doctor = cluster.rookery_as(&cluster.security_file("client.properties"), &["doctor"], "");
    assert!(String::from_utf8_lossy(&doctor.stdout).contains("CN=late"), "{doctor:?}");
}

#[test]
fn a_locked_out_certificate_keeps_no_session_and_no_token() {
    let (cluster, mutual) = node_with_revocation_list();
    let mut http = cluster.connect_tls(cluster.nodes[0].http, Some("carol"));
    let headers = "host: localhost\r\ncontent-type: application/json\r\nconnection: close";
    write!(http, "POST /admin/v1/login HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    let response = std::io::read_to_string(http).unwrap();
    assert!(response.contains("needs an Authorization header") && !response.contains("set-cookie"), "{response}");

    let mut carol = cluster.connect_tls(mutual, Some("carol"));
    let token = call_on(&mut carol, 3, &CreateDelegationTokenRequest::default());
    let mut admin = cluster.login(0, "admin", &cluster.admin_password());
    let mut tokens = || call_on(&mut admin, 3, &DescribeDelegationTokenRequest { owners: None }).tokens.len();
    assert_eq!(tokens(), 1);
    revoke(&cluster, &["carol"]);
    cluster.signal(0, "HUP");
    assert!(!carol.read_to_end(&mut Vec::new()).is_err_and(|error| error.kind() == ErrorKind::WouldBlock));
    cluster.rookery(&["user", "revoke", token.principal_name.as_str(), "--yes"], "");
    assert_eq!(tokens(), 0);
}

/// Another node plays the provider. Its HTTP status shows that the handshake has succeeded.
#[test]
fn a_node_reloads_the_revocation_list_and_the_ca_of_its_provider() {
    let provider = Cluster::start_secured(1);
    revoke(&provider, &[]);
    let [ca, crl, oidc_ca] = ["ca.pem", "ca.crl", "oidc.pem"].map(|name| provider.security_file(name));
    fs::copy(&ca, &oidc_ca).unwrap();
    let url = provider.url(0, "/admin/v1/whoami");
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.secure();
    let module = format!(
        "listener.name.sasl_ssl.oauthbearer.sasl.jaas.config=\
         org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
         ssl.truststore.location=\"{}\" ssl.crl.location=\"{}\";",
        ca.display(),
        crl.display()
    );
    cluster.launch_with(
        0,
        &flags(&[
            &module,
            "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER",
            "sasl.oauthbearer.expected.issuer=provider",
            "sasl.oauthbearer.expected.audience=kafka",
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=200",
            &format!("sasl.oauthbearer.jwks.endpoint.url={url}"),
            &format!("http.oidc.issuer={url}"),
            &format!("http.oidc.ca.file={}", oidc_ca.display()),
            "http.oidc.client.id=console",
        ]),
    );
    cluster.wait_ready(0);
    let expect_warning = |text: &str| {
        cluster.until(text, || cluster.get(0, "/health/ready").filter(|health| health.to_string().contains(text)));
    };
    expect_warning("jwks.endpoint.url: HTTP status");
    expect_warning("openid-configuration: HTTP status");
    revoke(&provider, &["node"]);
    expect_warning("is revoked");
    fs::copy(cluster.security_file("node.pem"), &oidc_ca).unwrap();
    expect_warning("openid-configuration: io: the certificate");
}

#[test]
fn a_node_authenticates_certificates_and_renews_its_own_without_dropping_connections() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.secure();
    let [mutual] = free_ports();
    let listeners = format!("listeners=SASL_SSL://127.0.0.1:{},SSL://127.0.0.1:{mutual}", cluster.nodes[0].kafka);
    cluster.launch_with(
        0,
        &flags(&[&listeners, "ssl.client.auth=required", "super.users=User:CN=ops", "max.connections=50"]),
    );
    cluster.wait_ready(0);
    assert_eq!(mode(&cluster.data_dir(0)), 0o700);

    let stalled: Vec<_> = (0..200).map(|_| TcpStream::connect(("127.0.0.1", mutual)).unwrap()).collect();
    for (name, error) in [("ops", ErrorCode::None), ("guest", ErrorCode::ClusterAuthorizationFailed)] {
        let response = call_on(&mut cluster.connect_tls(mutual, Some(name)), 4, &DescribeLogDirsRequest::default());
        assert_eq!(response.error_code, error.code());
    }
    drop(stalled);
    let error = cluster.connect_tls(mutual, None).read(&mut [0]).unwrap_err();
    assert!(error.to_string().contains("CertificateRequired"), "{error}");
    cluster.until("one log line", || (logged(&cluster, 0, "TLS handshake failed") == 1).then_some(()));

    let login = || cluster.login(0, "admin", &cluster.admin_password());
    let wait_for_warning =
        |text| cluster.until(text, || cluster.get(0, "/admin/v1/health")?.to_string().contains(text).then_some(()));
    let mut first = login();
    fs::write(cluster.security_file("node.pem"), "-----BEGIN PRIVATE KEY-----\nhunter2").unwrap();
    cluster.signal(0, "HUP");
    wait_for_warning("cannot reload the certificates of listener SASL_SSL");
    assert_eq!(login().conn.peer_certificates(), first.conn.peer_certificates());
    cluster.security(&["certificate"], "", &["node", "--host=localhost", "--host=127.0.0.1", "--days=3", "--replace"]);
    wait_for_warning("listener SASL_SSL expires within 3 days");
    assert_ne!(login().conn.peer_certificates(), first.conn.peer_certificates());
    assert_eq!(call_on(&mut first, 12, &MetadataRequest::default()).brokers.len(), 1);

    let shown = cluster.metrics(0) + &fs::read_to_string(cluster.log(0)).unwrap();
    assert!(shown.contains("rookery_tls_certificate_expiry_timestamp_seconds{listener=\"SSL\"}"));
    let secret = fs::read_to_string(cluster.security_file("cluster.secret")).unwrap();
    assert!([secret.trim(), &cluster.admin_password(), "hunter2"].iter().all(|secret| !shown.contains(secret)));
}

/// Restarts one node at a time with the settings that `settings` returns for it.
fn roll(cluster: &mut Cluster, settings: impl Fn(usize) -> String) {
    let config = cluster.security_file("server.properties");
    for i in 0..cluster.nodes.len() {
        assert!(cluster.terminate(i).success());
        let settings = settings(i);
        let mut args = flags(&settings.split_whitespace().collect::<Vec<_>>());
        if !cluster.is_secured {
            args.extend(["--config", config.to_str().unwrap()]);
        }
        cluster.launch_with(i, &args);
        cluster.wait_ready(i);
        cluster.wait_in_sync(i);
    }
}

fn assert_complete(cluster: &Cluster, topic: &str, stream: Stream) {
    let written = stream.finish();
    assert!(written > 0 && cluster.consume(topic) == expected(written), "records of {topic} are lost or duplicated");
}

/// Follows docs/secure/security.md.
#[test]
fn a_plaintext_cluster_is_secured_and_its_secret_rotated_under_load() {
    let mut cluster = Cluster::start_with_slow_failover(3);
    for topic in ["plain", "secured"] {
        cluster.rookery(&["topic", "create", topic, "--partitions", "3", "--replication-factor", "3"], "");
    }
    cluster.security(&["init"], "", &[]);
    let old: Vec<u16> = cluster.nodes.iter().map(|node| node.kafka).collect();
    let new: [u16; 3] = free_ports();
    let plain = cluster.stream("plain");
    for mode in ["accept", "send"] {
        roll(&mut cluster, |i| {
            format!(
                "listeners=PLAINTEXT://127.0.0.1:{},SASL_SSL://127.0.0.1:{} peer.security={mode} authorizer.mode=log \
                 http.ssl.enable=false http.authentication=optional",
                old[i], new[i]
            )
        });
    }
    assert_complete(&cluster, "plain", plain);
    assert!(cluster.get(0, "/admin/v1/health").unwrap().to_string().contains("peer.security=require"));

    cluster.nodes.iter_mut().zip(new).for_each(|(node, port)| node.kafka = port);
    cluster.is_secured = true;
    let secured = cluster.stream("secured");
    roll(&mut cluster, |_| String::new());
    let anonymous = cluster.anonymous_agent().get(cluster.url(0, "/admin/v1/cluster")).call();
    assert!(matches!(anonymous, Err(ureq::Error::StatusCode(401))), "{anonymous:?}");
    assert!(!cluster.rookery_as(&cluster.client_config("admin", "wrong"), &["topic", "list"], "").status.success());

    let stale = cluster.security_file("stale.secret");
    fs::copy(cluster.security_file("cluster.secret"), &stale).unwrap();
    // A rotation adds a new key, makes it the one that nodes send with, and removes the old one.
    for (step, reloads) in ["add", "promote", "retire"].into_iter().zip(1..) {
        cluster.security(&["secret", step], "cluster.secret", &[]);
        for i in 0..3 {
            cluster.signal(i, "HUP");
            cluster.until(step, || (logged(&cluster, i, "reloaded the cluster secret") == reloads).then_some(()));
        }
    }
    cluster.wait_in_sync(0);
    for i in 0..3 {
        assert_eq!(logged(&cluster, i, "share no cluster secret"), 0, "{}", cluster.tail(i));
        assert!(!cluster.metrics(i).contains("datagrams_total{reason=\"unauthenticated\"}"));
    }

    // The others take over from a killed node, which cannot return with the retired key.
    cluster.kill(2);
    cluster.launch_with(2, &flags(&[&format!("cluster.secret.file={}", stale.display())]));
    cluster.until("the node is refused", || (logged(&cluster, 2, "share no cluster secret") > 0).then_some(()));
    assert_complete(&cluster, "secured", secured);
    assert!(cluster.not_ready(2).is_some());
}
