//! Whole configurations, from the bytes of a file and the environment to a [`ServerConfig`].

mod secured;

use super::*;
use std::time::Duration;

fn load_from(name: &str, content: &[u8], environment: &[(&str, &str)]) -> Result<ServerConfig, String> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(name), content).unwrap();
    let mut settings = Settings::default();
    settings.read_file(&dir.path().join(name)).map_err(|error| error.to_string())?;
    settings.read_environment(environment.iter().map(|(name, value)| (name.to_string(), value.to_string())));
    ServerConfig::new(settings).map_err(|error| error.to_string())
}

/// Loads a properties file whose lines are separated by `; `.
fn load(lines: &str) -> Result<ServerConfig, String> {
    load_from("node.properties", lines.replace("; ", "\n").as_bytes(), &[])
}

/// The error must name `cause`, and must not show `hunter2`, which stands for any secret.
#[track_caller]
fn assert_refused(loaded: Result<ServerConfig, String>, cause: &str) {
    let Err(error) = loaded else { panic!("not refused: {cause}") };
    assert!(error.contains(cause) && !error.contains("hunter2"), "{error}");
}

#[test]
fn the_extension_of_a_file_decides_its_format() {
    let utf16: Vec<u8> = "\u{FEFF}node.id=4\rbroker.rack=é🐦\r".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, content) in [
        ("kafka.cfg", &utf16[..]),
        ("settings", b"node.id : 4\r\nbroker.rack \xC3\xA9\\\r\n  \\ud83d\\udc26"),
        ("a.conf", "node.id=4\nbroker.rack=é🐦\npeer.listener=[::1]:1".as_bytes()),
        ("a.properties", "node.id=4\nbroker.rack=é🐦\nssl.key.password='a".as_bytes()),
        ("node.TOML", "[node]\nid = 4 # four\n[broker]\nrack = 'é🐦'".as_bytes()),
    ] {
        let config = load_from(name, content, &[]).unwrap();
        assert_eq!((config.node_id.0, config.rack.as_deref()), (4, Some("é🐦")), "{name}");
    }
    assert_refused(load_from("a.toml", b"node.id = 1\nssl.key.password = \"hunter2", &[]), "TOML in line 2");
    assert_refused(load_from("a.toml", b"log.dirs = /data # disk", &[]), "TOML in line 1");
    let pasted = "# a\u{a0}node\nlog.dirs = [\n\u{a0} 'a',\n]";
    assert_refused(load_from("a.toml", pasted.as_bytes(), &[]), "line 3: replace a no-break space (U+00A0)");
    for toml in [
        "ssl.key.password = 'hunter2'",
        "[log]",
        "log = { dirs = '/' }",
        "listeners = [",
        "listeners = ['A://[::1]:1']",
    ] {
        assert_refused(load_from("a.conf", format!("node.id = 1\n{toml}").as_bytes(), &[]), "line 2 may be TOML");
    }
    assert_refused(load_from("a.properties", b"ssl.key.password=hunter2\xE9", &[]), "line 1 is not UTF-8");
    assert_refused(load_from("a.yaml", b"services:\n  kafka: x", &[]), "no broker setting");
    assert_refused(load_from("a", b"\x7FELF\x02\0\0", &[]), "not a text file");
    assert_refused(load("log.dirs=C:\\users"), "four hexadecimal digits");
}

#[test]
fn a_toml_name_may_be_the_prefix_of_another() {
    let text = "listeners = [\n 'A://h:1',\n]\n[log]\ndirs = 'd'\ndirs.reserve.bytes = '1MiB'\n";
    let config = load_from("a.toml", text.as_bytes(), &[]).unwrap();
    assert_eq!((config.data_dir.to_str(), config.limits.reserve_bytes), (Some("d"), 1 << 20));
    assert_eq!(config.listeners[0].name, "A");
    assert_refused(load_from("a.toml", format!("{text}dirs = 'e'").as_bytes(), &[]), "line 7: log.dirs is set twice");
}

#[test]
fn unknown_names_share_one_warning_that_shows_no_secret() {
    let config = load("num.partitions=2; num.partition=3; retention.ms=5; vendor.token=hunter2; hunter2").unwrap();
    assert_eq!(
        config.settings.warnings()[0],
        "unknown settings are ignored: num.partition (did you mean `num.partitions`?), retention.ms (did you mean \
         `log.retention.ms`?), vendor.token, 1 with a malformed name"
    );
}

#[test]
fn values_are_read_by_kafkas_rules() {
    let config = load(
        "delete.topic.enable=FALSE ; connections.max.idle.ms=-1; queued.max.request.bytes=-1; \
         replica.lag.time.max.ms=9223372036854775807; offsets.retention.minutes=2d; broker.heartbeat.interval.ms=2s",
    );
    let config = config.unwrap();
    assert!(!config.topics.may_delete && config.limits.connection_idle > Duration::from_secs(500_000_000));
    assert_eq!(config.timing.replica_lag_max, config.limits.connection_idle);
    assert_eq!(config.limits.memory, load("").unwrap().limits.memory);
    assert_eq!(config.groups.offsets_retention, Duration::from_secs(2 * 86_400));
    assert_eq!(config.timing.broker_heartbeat, Duration::from_secs(1));
    assert!(config.settings.warnings()[0].starts_with("broker.heartbeat.interval.ms = 2000 is outside"));
    let config = load("max.connections.per.ip.overrides=localhost:7").unwrap();
    assert!(config.settings.list("max.connections.per.ip.overrides").any(|item| item == "127.0.0.1:7"));
}

#[test]
fn kafka_variables_rank_between_the_file_and_rookery_variables() {
    let environment = [
        ("ROOKERY_NODE_ID", "3"),
        ("KAFKA_NODE_ID", "2"),
        ("KAFKA_BROKER_RACK", "env"),
        ("KAFKA_CFG_NUM_PARTITIONS", "9"),
        ("KAFKA_LOG_LEVEL", "TRACE"),
        ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
        ("KAFKA_ZOOKEEPER_SERVICE_HOST", "10.0.0.1"),
        ("KAFKA_HEAP_OPTS", "-Xmx1G"),
    ];
    let config = load_from("a.properties", b"broker.rack=file\nlisteners=A://h:1", &environment).unwrap();
    assert_eq!((config.node_id.0, config.rack.as_deref(), config.topics.num_partitions), (3, Some("env"), 9));
    assert_eq!(config.settings.source("log.level"), &Source::Default);
    assert_eq!((config.settings.warnings(), config.settings.without_effect()), (vec![], None));
    let name = environment::kafka_config_name("KAFKA_LISTENER_NAME_A__B___C_SSL_KEY");
    assert_eq!(name.as_deref(), Some("listener.name.a_b-c.ssl.key"));
}

#[test]
fn settings_that_would_start_a_different_cluster_are_refused() {
    for (lines, cause) in [
        ("broker.id=3; zookeeper.connect=zk:2181", "no voters are named"),
        ("broker.id=3; node.id=4", "the same value as node.id"),
        ("listeners=SSL://h:1; listener.name.ssl.principal.builder.class=a.B", "cannot be loaded"),
        ("listeners=SSL://h:1; ssl.key.password=${hunter2:x}", "a reference that resolves"),
        ("peer.security=require", "cluster.secret.file to be set"),
        ("cluster.secret=hunter2; cluster.secret.file=a", "because cluster.secret is set"),
        ("listeners=SASL_SSL://h:1; controller.quorum.voters=1@a:2,2@b:2", "ROOKERY_CLUSTER_SECRET"),
        ("inter.broker.listener.name=SSL; controller.quorum.voters=1@a:2,2@b:2", "ROOKERY_CLUSTER_SECRET"),
        ("create.topic.policy.class.name=a.B", "does not enforce policies"),
        ("alter.config.policy.class.name=a.B", "`topic.rules.*`"),
        ("topic.rules.max.partitions=12", "rookery config set broker all"),
        ("security.inter.broker.protocol=SSL; controller.quorum.voters=1@a:1,2@b:1", "cluster.secret.file"),
        (
            "inter.broker.listener.name=SASL_SSL; cluster.secret.file=a; peer.security=send",
            "security protocol SASL_SSL",
        ),
        (
            "controller.listener.names=C; listener.security.protocol.map=c:ssl; controller.quorum.voters=1@a:1,2@b:1",
            "listener C has security protocol SSL",
        ),
        ("process.roles=controller; listeners=SSL://:1", "security protocol SSL"),
        ("listeners=OUT://h:1; listener.name.out.ssl.key.password=hunter2", "but no security protocol"),
    ] {
        assert_refused(load(lines), cause);
    }
    assert!(load("security.inter.broker.protocol=SSL").unwrap().generates_secret);
    assert!(load("listeners=SSL://h:1").unwrap().generates_secret);
    assert!(!load("listeners=SSL://h:1,PLAINTEXT://h:2").unwrap().generates_secret);
    assert_eq!(load("zookeeper.connect=zk:2181; controller.quorum.voters=1@a:1,2@b:1").unwrap().voters.len(), 2);
}

#[test]
fn references_are_resolved_or_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("zone"), "z\n").unwrap();
    std::fs::write(dir.path().join("values"), "row=7\n").unwrap();
    let dir = dir.path().display();
    let with_rack = |rack: &str| {
        load(&format!(
            "broker.rack={rack}; ssl.keystore.location=${{v:unused}}; config.providers=e,f,d,v; \
             config.providers.e.class=a.EnvVarConfigProvider; config.providers.e.param.allowlist.pattern=PA.*; \
             config.providers.f.class=a.FileConfigProvider; config.providers.f.param.allowed.paths={dir}; \
             config.providers.d.class=a.DirectoryConfigProvider; config.providers.v.class=a.Vault"
        ))
    };
    assert_eq!(with_rack(&format!("${{d:{dir}:zone}}-${{f:{dir}/values:row}}")).unwrap().rack.unwrap(), "z-7");
    assert_eq!(with_rack("${e:PATH}").unwrap().rack, std::env::var("PATH").ok());
    for (rack, cause) in [
        ("${e:PANDAS_IN_THE_RACK}", "is not set"),
        ("${e:HOME}", "allowlist.pattern"),
        (&format!("${{f:{dir}/../x:y}}"), "allowed.paths"),
        ("${v:a:b}", "a.Vault is not supported"),
        ("${env:PATH}", "does not list `env`"),
        ("${PATH}", "names no provider"),
    ] {
        assert_refused(with_rack(rack), cause);
    }
    assert_eq!(load("log.dir=~/data").unwrap().data_dir, std::env::home_dir().unwrap().join("data"));
}

#[test]
fn fewer_tls_connections_fit_the_memory_budget() {
    for (listener, connections) in [("SASL_PLAINTEXT", "6826"), ("SASL_SSL", "2560")] {
        let config = load(&format!("memory.budget=1280MiB; listeners={listener}://h:1")).unwrap();
        assert_eq!(config.settings.text("max.connections"), connections);
    }
}

#[test]
fn passwords_may_come_from_providers_and_from_the_environment() {
    let file = b"listeners=SSL://h:1\nconfig.providers=e\nconfig.providers.e.class=a.EnvVarConfigProvider";
    let environment =
        [("KAFKA_LISTENER_NAME_SSL_SSL_KEY_PASSWORD", "${e:PATH}"), ("ROOKERY_HTTP_SSL_KEY_PASSWORD", "a${b")];
    let settings = load_from("a.properties", file, &environment).unwrap().settings;
    let passwords = [settings.listener("SSL"), settings.http()].map(|scope| scope.secret("ssl.key.password").unwrap());
    assert_eq!(passwords.map(Secret::expose), [&std::env::var("PATH").unwrap(), "a${b"]);
}

#[test]
fn a_data_directory_that_was_named_literally_keeps_opening() {
    let dir = tempfile::tempdir().unwrap();
    let literal = dir.path().join("${env:DATA}");
    std::fs::create_dir(&literal).unwrap();
    std::fs::write(literal.join("directory.json"), "{}").unwrap();
    assert_eq!(load(&format!("log.dirs={}", literal.display())).unwrap().data_dir, literal);
}

/// Each expected listener is its name, its bound address and its advertised address.
#[test]
fn listeners_take_kafkas_forms() {
    for (lines, expected) in [
        ("listeners=PLAINTEXT://:1", "PLAINTEXT :1 HOST:1"),
        ("advertised.listeners=PLAINTEXT://h:1", "PLAINTEXT :9092 h:1"),
        ("listeners=a://::1:1", "A [::1]:1 [::1]:1"),
        ("listeners=A://0.0.0.0:1; advertised.listeners=A://:2", "A :1 HOST:2"),
        ("advertised.listeners=A://h:1,B://i:2; inter.broker.listener.name=b", "B :2 i:2, A :1 h:1"),
        ("listeners=A://0.0.0.0:1,B://[::1]:1; advertised.listeners=A://h:1", "A 0.0.0.0:1 h:1, B [::1]:1 [::1]:1"),
    ] {
        let listeners = load(lines).unwrap().listeners;
        let found: Vec<_> = listeners.iter().map(|l| format!("{} {} {}", l.name, l.bind, l.advertised)).collect();
        assert_eq!(found.join(", "), expected.replace("HOST", host::name()));
    }
}

#[test]
fn a_voter_on_a_listener_that_is_not_for_clients_makes_it_the_controller_listener() {
    for lines in ["listeners=A://:2,CONTROLLER://:3", "listeners=A://:2,C://127.0.0.1:3; advertised.listeners=A://h:2"]
    {
        let config = load(&format!("controller.quorum.voters=1@localhost:3; {lines}")).unwrap();
        assert_eq!((config.listeners.len(), config.listeners[0].bind.port, config.peer_bind.port), (1, 2, 3));
    }
}

#[test]
fn two_settings_on_one_port_are_both_named() {
    for (lines, first, second) in [
        ("listeners=A://:2,B://:3; controller.quorum.voters=1@localhost:3", "B in listeners", "quorum.voters"),
        ("listeners=A://:2,B://127.0.0.1:2", "A in listeners", "B in listeners"),
        ("listeners=A://:2,C://:2; controller.listener.names=C", "A in listeners", "controller.listener.names"),
        ("listeners=A://localhost:2; http.listener=127.0.0.1:2", "A in listeners", "http.listener"),
        ("peer.listener=127.0.0.1:2; metrics.listener=0.0.0.0:2", "peer.listener", "metrics.listener"),
    ] {
        for cause in [first, second, "both use port"] {
            assert_refused(load(lines), cause);
        }
    }
    for lines in ["listeners=A://127.0.0.1:2,B://127.0.0.2:2", "listeners=A://:0,B://:0", "listeners=A://:8090"] {
        assert_eq!(load(lines).err(), None);
    }
    let config = load("listeners=A://:9192,B://:9193").unwrap();
    assert_eq!((config.peer_bind.port, config.voters[0].address.port), (9194, 9194));
}

#[test]
fn the_switch_for_share_groups_of_kafka_4_0_is_accepted() {
    assert!(Settings::of(&[("group.share.enable", "true")]).without_effect().unwrap().contains("group.share.enable"));
}

#[test]
fn the_peer_port_and_the_voters_follow_from_kafkas_settings() {
    // Each result is the bound address, the advertised address and the voters.
    for (lines, expected) in [
        ("VOTERS=1@C://n:3,2@[::2]:3,3@o:3", ":3 n:3 n:3,[::2]:3,o:3"),
        ("VOTERS=1@0.0.0.0:3", ":3 HOST:3 HOST:3"),
        ("VOTERS=1@127.0.0.1:4", "127.0.0.1:4 127.0.0.1:4 127.0.0.1:4"),
        ("VOTERS=1@203.0.113.7:4", ":3 203.0.113.7:4 203.0.113.7:4"),
        ("SERVERS=localhost:3", ":3 HOST:3 HOST:3"),
        ("SERVERS=n:3; advertised.listeners=C://n:3", ":3 n:3 n:3"),
        ("SERVERS=localhost:9093; peer.listener=p:5", "p:5 p:5 p:5"),
        ("SERVERS=localhost:9093; peer.listener=p:5; node.id=2", "p:5 p:5 "),
        ("SERVERS=203.0.113.7:3; advertised.listeners=A://203.0.113.7:2", ":3 HOST:3 "),
        ("SERVERS=localhost:9093", ":3 HOST:3 "),
        ("SERVERS=127.0.0.1:3; listeners=A://h:2,C://127.0.0.2:3", "127.0.0.2:3 127.0.0.2:3 "),
        ("SERVERS=n:3,o:3,p:3; advertised.listeners=C://n:3", ":3 n:3 "),
        ("SERVERS=n:3; process.roles=broker; listeners=A://:2; advertised.listeners=A://b:2", ":9192 b:9192 "),
    ] {
        let lines = lines.replace("VOTERS", "controller.quorum.voters");
        let lines = lines.replace("SERVERS", "controller.quorum.bootstrap.servers");
        let config = load(&format!("listeners=A://h:2,C://:3; controller.listener.names=C; {lines}")).unwrap();
        let voters: Vec<String> = config.voters.iter().map(|voter| voter.address.to_string()).collect();
        let found = format!("{} {} {}", config.peer_bind, config.peer_advertised, voters.join(","));
        assert_eq!(found, expected.replace("HOST", host::name()), "{lines}");
        assert_eq!(config.bootstrap_servers().is_empty(), !voters.is_empty());
    }
}
