//! `rookery security`: creates the files that secure a cluster. It never connects to one.

mod files;
mod init;
mod rotation;

use super::exit::WrongUsage;
use super::output::OutputArgument;
use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Subcommand};
use rookery_base::clock;
use rookery_base::config::read_text;
use rookery_security::tls::authority::Authority;
use serde_json::json;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

const CA_CERTIFICATE: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
const CA_DAYS: u16 = 3650;

/// Create certificates, the cluster secret and a first admin
#[derive(Args)]
#[command(after_help = "\
These commands only write local files; see docs/secure/security.md.

  rookery security init secrets --host n1 --host n2 --host n3
  rookery server --config secrets/server.properties
  rookery security certificate secrets billing                   a client certificate for User:CN=billing
  rookery security certificate secrets node --host n1 --replace  renew the nodes' certificate
  rookery security secret add secrets/cluster.secret             begin a rotation")]
pub struct SecurityArguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    output: OutputArgument,
}

#[derive(Subcommand)]
enum Command {
    Init(init::InitArguments),
    Certificate(CertificateArguments),
    Secret(rotation::SecretArguments),
}

/// Issue a certificate from the CA of `rookery security init`, into DIRECTORY/NAME.pem
#[derive(Args)]
struct CertificateArguments {
    /// Directory with ca.pem and ca.key
    directory: PathBuf,
    /// Common name (CN) of the certificate
    #[arg(value_parser = plain_name)]
    name: String,
    /// Host name or IP address of a node (repeatable); without one, the certificate is for a client
    #[arg(long = "host", value_name = "HOST", value_parser = host)]
    hosts: Vec<String>,
    #[command(flatten)]
    validity: Validity,
    /// Replace an existing file
    #[arg(long)]
    replace: bool,
}

#[derive(Args)]
struct Validity {
    /// Days until the certificate expires
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u16).range(1..=i64::from(CA_DAYS)))]
    days: u16,
}

pub fn run(arguments: &SecurityArguments) -> Result<()> {
    match &arguments.command {
        Command::Init(init) => init::run(init, arguments.output),
        Command::Certificate(certificate) => issue(certificate, arguments.output),
        Command::Secret(secret) => rotation::run(secret, arguments.output),
    }
}

fn issue(arguments: &CertificateArguments, output: OutputArgument) -> Result<()> {
    let CertificateArguments { directory, name, hosts, validity, replace } = arguments;
    let file = format!("{name}.pem");
    ensure!(!file.eq_ignore_ascii_case(CA_CERTIFICATE), WrongUsage(format!("{file} is the CA; choose another name")));
    let read = |name| {
        read_text(&directory.join(name)).map_err(|why| anyhow!("cannot read {name} in {}: {why}", directory.display()))
    };
    let authority = Authority { certificate: read(CA_CERTIFICATE)?, key: read(CA_KEY)?.into() };
    let keystore = authority.issue(name, hosts, in_days(validity.days)).context("cannot issue the certificate")?;
    let path = directory.join(file);
    if path.exists() {
        ensure!(*replace, "{} exists; add --replace to renew it", path.display());
        files::replace(&path, keystore.expose())?;
    } else {
        files::create(&path, keystore.expose())?;
    }
    output.show(&json!({ "file": path.to_string_lossy(), "subject": format!("CN={name}") }), || {
        format!("wrote the key and certificate of CN={name} to {}", path.display())
    })
}

fn in_days(days: u16) -> SystemTime {
    clock::now() + Duration::from_hours(24 * u64::from(days))
}

/// A name that needs no quoting in a path, a subject or a JAAS entry.
fn plain_name(text: &str) -> Result<String, &'static str> {
    let is_plain =
        (1..=64).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-@".contains(c));
    is_plain.then(|| text.to_owned()).ok_or("expected 1 to 64 letters, digits, `.`, `_`, `-` or `@`")
}

fn host(text: &str) -> Result<String, &'static str> {
    let is_label =
        |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    let is_host = text.parse::<IpAddr>().is_ok() || text.strip_prefix("*.").unwrap_or(text).split('.').all(is_label);
    is_host.then(|| text.to_owned()).ok_or("expected a host name or an IP address, without a port")
}
