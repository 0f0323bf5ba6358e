//! The security settings of Kafka, of its JVM and of its images: each is applied or refused.

use super::{assert_refused, load_from};
use crate::config::{ServerConfig, Settings, jaas};
use tempfile::TempDir;

const SASL: &str = "listeners=A://h:1,B://h:2,INTERNAL://h:3; sasl.enabled.mechanisms=PLAIN; \
                    listener.security.protocol.map=A:SASL_SSL,B:SASL_PLAINTEXT,INTERNAL:SASL_SSL";
const OAUTH: &str = "sasl.enabled.mechanisms=OAUTHBEARER";
const CONFLUENT: &str = "authorizer.class.name=io.confluent.kafka.security.authorizer.ConfluentServerAuthorizer";

/// A directory with these files, in which `@PLAIN` stands for the PLAIN login module.
fn files(contents: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("certs")).unwrap();
    for (name, content) in contents {
        std::fs::write(dir.path().join(name), content.replace("@PLAIN", jaas::PLAIN)).unwrap();
    }
    dir
}

/// Items that begin with a capital are environment variables, and the others are lines of the file.
/// `@DIR` stands for `dir`.
fn load(dir: &TempDir, items: &str) -> Result<ServerConfig, String> {
    let items = items.replace("@DIR", dir.path().to_str().unwrap());
    let (variables, lines): (Vec<_>, Vec<_>) = items.split("; ").partition(|item| item.starts_with(char::is_uppercase));
    let variables: Vec<_> = variables.iter().map(|item| item.split_once('=').unwrap()).collect();
    load_from("a.properties", lines.join("\n").as_bytes(), &variables)
}

/// The options of the listener's JAAS login module, as `name=value` pairs.
fn options(settings: &Settings, listener: &str, mechanism: &str) -> String {
    let module = jaas::parse(settings.login_module(listener, mechanism).unwrap()).unwrap();
    module.options.iter().map(|(name, value)| format!("{name}={}", value.as_str())).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_protection_that_would_not_be_enforced_is_refused() {
    let dir = files(&[
        ("java.security", "networkaddress.cache.ttl=5\nocsp.enable=true"),
        ("args", "# a\n-Docsp.enable=true"),
    ]);
    for (items, cause) in [
        ("client.quota.callback.class=a.B", "a plugin's quotas"),
        ("security.providers=a.B", "cannot be loaded"),
        ("listener.name.a.ssl.trustmanager.algorithm=Spiffe", "PKIX"),
        ("listener.name.a.max.connections=5", "covers all listeners"),
        ("listener.name.b.max.connection.creation.rate=0", "covers all listeners"),
        ("listener.name.c.ssl.client.auth=required", "no listener is named c"),
        ("listener.name.b.ssl.client.auth=required", "does not use TLS"),
        ("listener.name.a.ssl.clientauth=required", "named listener.name.a.ssl.client.auth"),
        ("listeners.name.a.ssl.client.auth=required", "does not take this prefix"),
        ("control.plane.listener.name=A; controller.quorum.voters=1@h:4,2@h:5", "cluster.secret.file"),
        ("ssl.client.authentication=required", "named ssl.client.auth"),
        ("tls.enabled.protocols=TLSv1.3", "the closest is ssl.enabled.protocols"),
        ("authoriser.class.name=hunter2", "named authorizer.class.name"),
        ("http.oidc.ssl.truststore.location=a", "does not take this prefix"),
        (&format!("{OAUTH}; listener.name.c.oauthbearer.sasl.oauthbearer.expected.audience=a"), "is named c"),
        (&format!("{OAUTH}; KAFKA_SASL_OAUTHBEARER_EXPECTED_SCOPE=a"), "only a token's issuer and audience"),
        (&format!("{OAUTH}; sasl.oauthbearer.expected.isuer=a"), "named sasl.oauthbearer.expected.issuer"),
        ("KAFKA_SSL_ENABLED_MECHANISMS=SCRAM-SHA-512", "named sasl.enabled.mechanisms"),
        ("listener.name.c.sasl.enabled.mechanisms=SCRAM-SHA-512", "no listener is named c"),
        ("listeners=UNMAPPED://h:1; KAFKA_TLS_CLIENT_AUTH=required", "no listener TLS"),
        ("KAFKA_OPTS=@@DIR/args", "-Docsp.enable"),
        ("KAFKA_OPTS=@@DIR/none", "cannot be read"),
        ("listeners=B://h:1; KAFKA_TLS_CLIENT_AUTH=REQUIRED", "no listener TLS"),
        ("ssl.client.auth=required; KAFKA_TLS_CLIENT_AUTH=requested", "would weaken"),
        ("listener.name.a.ssl.client.auth=required; KAFKA_TLS_A_CLIENT_AUTH=none", "would weaken"),
        ("enable.fips=true", "no FIPS mode"),
        ("ssl.ocsp.enable=true", "ssl.crl.location"),
        (&format!("{CONFLUENT}; confluent.authorizer.access.rule.providers=CONFLUENT,KRAFT_ACL"), "role bindings"),
        (&format!("{CONFLUENT}; ldap.java.naming.security.credentials=hunter2"), "groups"),
        ("http.authentication=optional; KAFKA_HTTP_AUTHENTICATION=required", "ROOKERY_HTTP_AUTHENTICATION"),
        ("ROOKERY_CLUSTER_SECRET_PATH=hunter2", "named cluster.secret.file"),
        ("KAFKA_CLUSTER_SECRET=hunter2", "or ROOKERY_CLUSTER_SECRET."),
        ("KAFKA_TLS_OUTSIDE_CLIENT_AUTH=required", "no listener is named outside"),
        ("KAFKA_OPTS=\"-Xmx1G -Dcom.sun.net.ssl.checkRevocation=true\"", "ssl.crl.location"),
        ("JAVA_TOOL_OPTIONS=-Da=it's -Djdk.tls.namedGroups='x448, secp521r1'", "in JAVA_TOOL_OPTIONS"),
        ("KAFKA_OPTS=-Djava.security.properties==@DIR/java.security", "ocsp.enable in"),
        ("KAFKA_OPTS=-Djava.security.manager", "confine"),
        (&format!("KAFKA_OPTS=-Dorg.apache.kafka.disallowed.login.modules=a,{}", jaas::PLAIN), "does not allow"),
        ("sasl.enabled.mechanisms=OAUTHBEARER; KAFKA_OPTS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=a", "jwks"),
    ] {
        assert_refused(load(&dir, &format!("{SASL}; {items}")), cause);
    }
}

#[test]
fn settings_that_lose_no_protection_are_accepted() {
    let dir = files(&[("java.security", "networkaddress.cache.ttl=5")]);
    for items in [
        "principal.builder.class=io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder",
        "ssl.secure.random.implementation=SHA1PRNG; ssl.trustmanager.algorithm=SunX509; enable.fips=false",
        "listeners=SSL://h:1; KAFKA_SSL_ENABLED_MECHANISMS=SSL; listener.name.c.sasl.enabled.mechanisms=GSSAPI",
        "KAFKA_SSL_ENABLED_MECHANISMS=PLAIN,SSL; KAFKA_LISTENER_NAME_SASL_SSL_SASL_ENABLED_MECHANISMS=PLAIN",
        "KAFKA_SASL_OAUTHBEARER_EXPECTED_SCOPE=a; KAFKA_SASL_INTER_BROKER_PROTOCOL=PLAIN",
        "listeners=B://h:1; tls.enabled.protocols=TLSv1.3",
        "KAFKA_CFG_NODE_ID=1; KAFKA_OPTS=-Djava.security.auth.login.config=/opt/bitnami/kafka/config/kafka_jaas.conf",
        "security.protocol=SASL_SSL; sasl.mechanism=PLAIN; zookeeper.ssl.crl.enable=true",
        "confluent.metrics.reporter.ssl.enabled.protocols=TLSv1.3; KAFKA_SSL_CA_LOCATION=a; KAFKA_SSL_KEY_LOCATION=a",
        "listener.name.a.max.connections=50; max.connections=50; listener.name.a.plain.connections.max.reauth.ms=9",
        "KAFKA_OPTS=-Djava.security.properties=@DIR/java.security -Dcom.redhat.fips=false -javaagent:a.jar",
        "listeners=PLAINTEXT://h:1; KAFKA_OPTS=-Djava.security.auth.login.config=@DIR/none -Docsp.enable=true",
    ] {
        assert_eq!(load(&dir, &format!("{SASL}; {items}")).err(), None);
    }
    let config = load(&dir, &format!("{CONFLUENT}; confluent.authorizer.access.rule.providers=KRAFT_ACL")).unwrap();
    assert_eq!(config.settings.text("authorizer.class.name"), "standard");
}

#[test]
fn a_jaas_file_gives_each_listener_its_own_users() {
    let text = r#"/* users */ Client { a.DigestLoginModule required password="${unset}"; };
        KafkaServer{ @PLAIN required user_a="q\"\\}" // the first module wins
            user_b="<${b}>"; @PLAIN optional user_a=other; };
        b.KafkaServer { @PLAIN required user_c=c; };"#;
    let dir = files(&[("a b", text)]);
    let items = format!(
        "{SASL}; KAFKA_OPTS=-Db=hunter2 -Djava.security.auth.login.config=\"file:@DIR/a b\"; \
         listener.name.internal.plain.sasl.jaas.config=M required user_d=d;"
    );
    let settings = load(&dir, &items).unwrap().settings;
    let users = ["A", "B", "INTERNAL"].map(|listener| options(&settings, listener, "PLAIN"));
    assert_eq!(users, [r#"user_a=q"\} user_b=<hunter2>"#, "user_c=c", "user_d=d"]);
    assert!(!format!("{settings:?}").contains("hunter2"));
}

#[test]
fn an_unusable_jaas_file_is_refused_without_showing_a_password() {
    let items = format!("{SASL}; KAFKA_OPTS=-Djava.security.auth.login.config=@DIR/jaas");
    assert_refused(load(&files(&[]), &items), "No such file");
    for (text, cause) in [
        ("KafkaServer {\n@PLAIN required user_a=\"hunter2\"\n};", "line 3: expected"),
        ("KafkaServer { @PLAIN required user_a=\"${hunter2}\"; };", "system property"),
        ("KafkaServer { @PLAIN required; a.Ldap required password=hunter2; };", "login module a.Ldap"),
        ("KafkaServer {};\nKafkaServer {};", "line 2"),
    ] {
        assert_refused(load(&files(&[("jaas", text)]), &items), cause);
    }
}

#[test]
fn the_default_truststore_of_the_jvm_applies_to_the_jwks_endpoint() {
    let items = format!(
        "{SASL}; sasl.enabled.mechanisms=OAUTHBEARER; KAFKA_OPTS=-Djavax.net.ssl.trustStore=jvm; \
         listener.name.b.oauthbearer.sasl.jaas.config=M required ssl.truststore.location=own;"
    );
    let settings = load(&files(&[]), &items).unwrap().settings;
    let stores = ["A", "B"].map(|listener| options(&settings, listener, "OAUTHBEARER"));
    assert_eq!(stores, ["ssl.truststore.location=jvm", "ssl.truststore.location=own"]);
}

#[test]
fn the_variables_of_apaches_image_name_stores_and_password_files() {
    let dir = files(&[("password", "hunter2\r\n")]);
    let items = "KAFKA_ADVERTISED_LISTENERS=SSL://h:1; KAFKA_SSL_KEYSTORE_FILENAME=a.jks; \
                 KAFKA_SSL_KEYSTORE_LOCATION=b; KAFKA_SSL_KEYSTORE_CREDENTIALS=@DIR/password; \
                 KAFKA_SSL_TRUSTSTORE_CREDENTIALS=hunter2";
    let settings = load(&dir, items).unwrap().settings;
    assert_eq!(settings.text("ssl.keystore.location"), "/etc/kafka/secrets/a.jks");
    assert_eq!(settings.node().secret("ssl.keystore.password"), Some(&"hunter2".into()));
    assert_eq!(settings.text("ssl.client.auth"), "none");
    assert_refused(load(&dir, &format!("{items}; KAFKA_SSL_CLIENT_AUTH=required")), "TRUSTSTORE_CREDENTIALS");
}

#[test]
fn bitnamis_variables_require_certificates_as_its_image_does() {
    for (items, listener, expected) in [
        ("node.id=1", "SSL", "required"),
        ("listener.name.ssl.ssl.keystore.location=a.pem", "SSL", "required"),
        ("ssl.keystore.location=a.pem; KAFKA_TLS_CLIENT_AUTH=required", "SSL", "required"),
        ("KAFKA_TLS_CLIENT_AUTH=none", "SSL", "none"),
        ("KAFKA_TLS_CLIENT_AUTH=required; ssl.client.auth=none; KAFKA_SSL_CLIENT_AUTH=none", "SSL", "required"),
        ("KAFKA_TLS_CLIENT_AUTH=required; KAFKA_CFG_SSL_CLIENT_AUTH=requested", "SSL", "requested"),
        ("KAFKA_TLS_SASL_SSL_CLIENT_AUTH=requested", "SASL_SSL", "requested"),
        ("KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH=requested", "SASL_SSL", "requested"),
    ] {
        let config = load(&files(&[]), &format!("KAFKA_CFG_LISTENERS=SSL://h:1,SASL_SSL://h:2; {items}")).unwrap();
        assert_eq!(config.settings.listener(listener).text("ssl.client.auth"), expected, "{items}");
    }
}

#[test]
fn bitnamis_variables_name_users_and_mounted_files() {
    let dir = files(&[("passwords", "1,2\n"), ("certs/kafka.keystore.jks", "")]);
    let items = format!(
        "{SASL}; KAFKA_MOUNTED_CONF_DIR=@DIR; KAFKA_CLIENT_USERS=a;b; KAFKA_CLIENT_PASSWORDS_FILE=@DIR/passwords; \
         KAFKA_INTER_BROKER_PASSWORD=3; KAFKA_CERTIFICATE_PASSWORD=4"
    );
    let settings = load(&dir, &items).unwrap().settings;
    let users = ["A", "INTERNAL"].map(|listener| options(&settings, listener, "PLAIN"));
    assert_eq!(users, ["user_a=1 user_b=2", "user_a=1 user_b=2 user_user=3"]);
    assert!(settings.text("ssl.keystore.location").ends_with("/certs/kafka.keystore.jks"));
    assert_eq!(settings.node().secret("ssl.keystore.password"), Some(&"4".into()));
    assert_refused(load(&dir, &items.replace("a;b", "a")), "one password for each user");

    let dir = files(&[("passwords", "1,2"), ("kafka_jaas.conf", "KafkaServer { @PLAIN required user_c=5; };")]);
    assert_eq!(options(&load(&dir, &items).unwrap().settings, "A", "PLAIN"), "user_c=5");
    let dir = files(&[("passwords", "1,2"), ("kafka_jaas.conf", "KafkaClient { @PLAIN required username=a; };")]);
    assert_eq!(options(&load(&dir, &items).unwrap().settings, "A", "PLAIN"), "user_a=1 user_b=2");
}

#[test]
fn only_logins_that_kafka_would_accept_become_scram_users() {
    const BITNAMI: &str = "KAFKA_CLIENT_PASSWORDS=1; KAFKA_INTER_BROKER_USER=b; KAFKA_INTER_BROKER_PASSWORD=2; \
                           KAFKA_CONTROLLER_PASSWORD=3";
    const SHA_512: &str = "KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512";
    const BROKER: &str = "KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL=SCRAM-SHA-512";
    const JAAS: &str = "listener.name.a.scram-sha-512.sasl.jaas.config=M required username=j password=4;";
    const CONTROLLER: &str = "process.roles=controller; controller.listener.names=A; cluster.secret.file=a";
    for (items, expected) in [
        (BITNAMI.to_owned(), ""),
        (format!("{BITNAMI}; {SHA_512}"), "user=1"),
        (format!("{BITNAMI}; {SHA_512}; {CONTROLLER}"), "user=1"),
        (format!("{BITNAMI}; {SHA_512}; {BROKER}"), "user=1 b=2"),
        (format!("{BITNAMI}; {SHA_512}; sasl.mechanism.controller.protocol=SCRAM-SHA-512"), "user=1 controller_user=3"),
        (format!("KAFKA_INTER_BROKER_USER=b; {SHA_512}; {BROKER}"), ""),
        (format!("{SHA_512}; {BROKER}; inter.broker.listener.name=A; {JAAS}"), "j=4"),
        (format!("{SHA_512}; {BROKER}; inter.broker.listener.name=B; {JAAS}"), ""),
        (format!("{SHA_512}; inter.broker.listener.name=A; {JAAS}"), ""),
    ] {
        let users = load(&files(&[]), &format!("{SASL}; {items}")).unwrap().settings.image_scram_users().unwrap();
        let users = Vec::from_iter(users.iter().map(|user| format!("{}={}", user.name, user.password.expose())));
        assert_eq!(users.join(" "), expected, "{items}");
    }
}
