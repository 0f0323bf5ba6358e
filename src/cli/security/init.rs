//! `rookery security init`: everything that a secured cluster and its first admin need.

use super::files::{self, random_secret};
use super::{CA_CERTIFICATE, CA_DAYS, CA_KEY, Validity, host, in_days, plain_name};
use crate::exit::WrongUsage;
use crate::output::{OutputArgument, table};
use anyhow::{Context, Result, bail, ensure};
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use clap::Args;
use rookery_base::config::Secret;
use rookery_raft::shell;
use rookery_security::secret::SecretFile;
use rookery_security::tls::authority::Authority;
use serde_json::json;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Create a CA, a node certificate, the cluster secret, an admin password and config files
#[derive(Args)]
pub(super) struct InitArguments {
    /// Where to write the files; existing files are never replaced
    directory: PathBuf,
    /// Host name or IP address of a node (repeatable); localhost is always included
    #[arg(long = "host", value_name = "HOST", value_parser = host)]
    hosts: Vec<String>,
    /// User name of the first admin
    #[arg(long, value_name = "NAME", default_value = "admin", value_parser = plain_name)]
    admin: String,
    #[command(flatten)]
    validity: Validity,
}

pub(super) fn run(arguments: &InitArguments, output: OutputArgument) -> Result<()> {
    let admin = &arguments.admin;
    ensure!(admin != "ANONYMOUS", WrongUsage("ANONYMOUS stands for unauthenticated clients".to_owned()));
    let directory: PathBuf = std::path::absolute(&arguments.directory)?.components().collect();
    let is_quotable = |path: &&str| !path.contains(|c: char| c.is_control() || c == '$');
    let Some(path) = directory.to_str().filter(is_quotable) else {
        bail!(WrongUsage("the directory's path must be UTF-8, without control characters or `$`".to_owned()));
    };
    let authority = Authority::create(in_days(CA_DAYS))?;
    let hosts = [&arguments.hosts[..], &LOOPBACK.map(str::to_owned)].concat();
    let keystore = authority.issue("node", &hosts, in_days(arguments.validity.days))?;
    let password = random_secret(&BASE64_URL_SAFE_NO_PAD)?;
    let contents: [(&str, &str, Secret); 8] = [
        (CA_CERTIFICATE, "nodes and clients", authority.certificate.into()),
        (CA_KEY, "`rookery security certificate`; keep it off the nodes", authority.key),
        ("node.pem", "nodes", keystore),
        ("cluster.secret", "nodes", SecretFile::generate().text()),
        ("server.properties", "nodes", server_properties(&java_escaped(path), admin)?),
        ("admin.password", "nodes, until the admin exists", format!("{}\n", password.expose()).into()),
        (
            "client.properties",
            "the admin, with rookery or Java clients",
            java_properties(&java_escaped(path), admin, &password),
        ),
        ("kcat.properties", "the admin, with librdkafka clients", librdkafka_properties(path, admin, &password)),
    ];
    let names = contents.each_ref().map(|(name, ..)| *name);
    if let Some(name) = names.iter().find(|name| directory.join(name).exists()) {
        bail!("{path} already contains {name}; nothing was changed");
    }
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&directory)
        .with_context(|| format!("cannot create {path}"))?;
    let mut listing = table(["file", "needed by"]);
    for (name, users, content) in &contents {
        files::create(&directory.join(name), content.expose())?;
        listing.add_row([name, users]);
    }
    output.show(&json!({ "directory": path, "files": names, "admin": admin, "hosts": hosts }), || {
        let start = shell::command("rookery server --config {}/server.properties", &[&path]);
        let list = shell::command("rookery topic list --command-config {}/client.properties", &[&path]);
        format!("{listing}\n\nStart a node:  {start}\nUse it:        {list}")
    })
}

fn server_properties(directory: &str, admin: &str) -> Result<Secret> {
    let token_key = random_secret(&BASE64_URL_SAFE_NO_PAD)?;
    let token_key = token_key.expose();
    Ok(Secret::from(format!(
        "# Give each node its own address here, or with --listen SASL_SSL://HOST:PORT.\n\
         listeners=SASL_SSL://127.0.0.1:9092\n\
         \n\
         # The rest is the same on all nodes.\n\
         ssl.keystore.location={directory}/node.pem\n\
         ssl.truststore.location={directory}/{CA_CERTIFICATE}\n\
         sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256,PLAIN\n\
         delegation.token.secret.key={token_key}\n\
         authorizer.class.name=standard\n\
         cluster.secret.file={directory}/cluster.secret\n\
         http.ssl.enable=true\n\
         http.authentication=required\n\
         \n\
         # Remove these two lines and the password file once the admin can log in.\n\
         bootstrap.admin.user={admin}\n\
         bootstrap.admin.password.file={directory}/admin.password\n"
    )))
}

fn java_properties(directory: &str, user: &str, password: &Secret) -> Secret {
    let password = password.expose();
    Secret::from(format!(
        "security.protocol=SASL_SSL\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.location={directory}/{CA_CERTIFICATE}\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"{user}\" password=\"{password}\";\n"
    ))
}

fn librdkafka_properties(directory: &str, user: &str, password: &Secret) -> Secret {
    let password = password.expose();
    Secret::from(format!(
        "security.protocol=SASL_SSL\n\
         ssl.ca.location={directory}/{CA_CERTIFICATE}\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         sasl.username={user}\n\
         sasl.password={password}\n"
    ))
}

/// Escapes text for a properties file, which Java reads as Latin-1 with backslash escapes.
fn java_escaped(text: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() && byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map(escape).collect()
}
