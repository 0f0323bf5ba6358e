//! Decides whether a truststore admits a certificate. Every use of a truststore goes through here.
//!
//! # Invariants
//!
//! 1. Only a CA vouches for other certificates. Any other entry admits exactly itself.
//! 2. AWS-LC validates every path. The checks in this file can only refuse more.
//!
//! A CA has `CA:TRUE`, and `keyCertSign` if it has a key usage, or is a self-signed version 1
//! certificate. A trusted CA's own dates are ignored, SHA-1 signatures are accepted, and a server
//! without alternative DNS names is identified by its CN.
//!
//! The rules are Java's, with two stricter ones, because public CAs also issue to strangers. An
//! intermediate CA's extended key usage limits its server certificates. With the system's CAs,
//! neither SHA-1 nor a host name in the CN is accepted.

use super::revocation::Revocations;
use super::store;
use super::subject::distinguished_name;
use super::x509::{self, Certificate, PathError};
use aws_lc_sys as lc;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DistinguishedName};
use std::collections::BTreeSet;
use std::sync::Arc;
use x509_parser::extensions::ParsedExtension;

/// Further certificates from a peer are ignored. Java has the same limit.
const CHAIN_LENGTH_MAX: usize = 10;
const NAME_CHARS_MAX: usize = 200;

/// The role of the certificate's holder.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    Client,
    Server,
}

impl Purpose {
    /// The `openssl` command that issues such a certificate. It has placeholders, because text from
    /// a peer must not reach an operator's shell.
    pub fn reissue_command(self) -> String {
        let extension = match self {
            Self::Client => "extendedKeyUsage=clientAuth",
            Self::Server => "subjectAltName=DNS:NAME",
        };
        format!(
            "`openssl req -x509 -newkey rsa:2048 -noenc -days 365 -subj /CN=NAME -CA ca.pem -CAkey ca.key \
             -addext basicConstraints=CA:FALSE -addext {extension} -keyout new.key -out new.pem`"
        )
    }
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct Refusal {
    /// Selects the alert that the peer receives.
    pub kind: CertificateError,
    /// Names the certificate, the cause and the remedy.
    pub message: String,
}

impl From<Refusal> for std::io::Error {
    fn from(refusal: Refusal) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, refusal)
    }
}

/// A refusal's kind and cause, and the certificate of the chain that has the fault.
struct Fault<'a>(CertificateError, String, &'a Certificate);

pub(super) struct Trust {
    pub entries: Vec<Certificate>,
    pub revocations: Option<Arc<Revocations>>,
    is_system: bool,
}

impl Trust {
    pub fn new(entries: Vec<Certificate>) -> Self {
        Self { entries, revocations: None, is_system: false }
    }

    /// The system's CAs, without malformed certificates.
    pub fn system() -> Self {
        let found = rustls_native_certs::load_native_certs().certs;
        Self { is_system: true, ..Self::new(found.iter().filter_map(|der| Certificate::parse(der)).collect()) }
    }

    pub fn entry(&self, der: &CertificateDer<'_>) -> Option<&Certificate> {
        self.entries.iter().find(|entry| entry.der[..] == der[..])
    }

    /// The issuers that a server announces. Java clients present a certificate only if the server
    /// names its issuer.
    pub fn issuer_names(&self) -> Vec<DistinguishedName> {
        let name = |entry: &Certificate| {
            let parsed = store::parse(&entry.der).ok()?;
            let name = if entry.is_ca() { parsed.subject() } else { parsed.issuer() };
            Some(name.as_raw().to_vec())
        };
        self.entries.iter().filter_map(name).collect::<BTreeSet<_>>().into_iter().map(Into::into).collect()
    }

    /// Returns the path from `leaf` to an entry of the truststore.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        purpose: Purpose,
        host: Option<&ServerName<'_>>,
        now: UnixTime,
    ) -> Result<Vec<CertificateDer<'static>>, Refusal> {
        let refuse = |kind, cause: &str| {
            let command = purpose.reissue_command();
            Refusal {
                kind,
                message: format!("{} is refused: {cause}. Reissue it from a trusted CA: {command}", describe(leaf)),
            }
        };
        let leaf = Certificate::parse(leaf).ok_or_else(|| refuse(CertificateError::BadEncoding, "it is malformed"))?;
        let issuers: Vec<_> =
            issuers.iter().take(CHAIN_LENGTH_MAX - 1).filter_map(|der| Certificate::parse(der)).collect();
        let path = self
            .path(&leaf, &issuers, host.is_some(), now)
            .and_then(|path| self.check_use(&path, purpose).map(|()| path));
        let path = path.map_err(|Fault(kind, cause, certificate)| match certificate.der == leaf.der {
            true => refuse(kind, &format!("it {cause}")),
            false => refuse(kind, &format!("in its chain, {} {cause}", describe(&certificate.der))),
        })?;
        if let Some(host) = host.filter(|host| !leaf.is_for_host(host, !self.is_system)) {
            let cause = format!("it is not valid for the host {:?}", host.to_str());
            return Err(refuse(CertificateError::NotValidForName, &cause));
        }
        let mut path: Vec<_> = path.iter().map(|certificate| certificate.der.clone()).collect();
        if let Some(revocations) = &self.revocations {
            self.add_trusted_issuers(&mut path);
            revocations.check(&path)?;
        }
        Ok(path)
    }

    /// Extends `path` with its issuers in the truststore. A path ends at any entry, but the
    /// revocation of an entry above that one must count too.
    fn add_trusted_issuers(&self, path: &mut Vec<CertificateDer<'static>>) {
        while let Some(last) = self.entries.iter().find(|entry| Some(&entry.der) == path.last())
            && !last.names_as_issuer(last)
            && let Some(issuer) =
                self.entries.iter().find(|entry| last.names_as_issuer(entry) && last.is_signed_by(entry))
            && !path.contains(&issuer.der)
        {
            path.push(issuer.der.clone());
        }
    }

    fn path<'a>(
        &'a self,
        leaf: &'a Certificate,
        issuers: &'a [Certificate],
        checks_host: bool,
        now: UnixTime,
    ) -> Result<Vec<&'a Certificate>, Fault<'a>> {
        if let Some(entry) = self.entry(&leaf.der) {
            return x509::validate(leaf, &[], entry, checks_host, now).map_err(explain);
        }
        let chain = || std::iter::once(leaf).chain(issuers);
        let mut error = None;
        // One at a time: while a CA changes its key, two entries have the same name.
        for entry in self.entries.iter().filter(|entry| chain().any(|link| link.names_as_issuer(entry))) {
            if !entry.is_ca() {
                error.get_or_insert(PathError { code: lc::X509_V_ERR_INVALID_CA, certificate: entry });
                continue;
            }
            match x509::validate(leaf, issuers, entry, checks_host, now) {
                Ok(path) => return Ok(path),
                Err(found) => error = Some(found),
            }
        }
        let mut error =
            error.unwrap_or(PathError { code: lc::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY, certificate: leaf });
        // AWS-LC reports an issuer without `keyCertSign` as missing.
        if error.code == lc::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY
            && let Some(certificate) =
                issuers.iter().find(|link| error.certificate.names_as_issuer(link) && !link.is_ca())
        {
            error = PathError { code: lc::X509_V_ERR_INVALID_CA, certificate };
        }
        Err(explain(error))
    }

    fn check_use<'a>(&self, path: &[&'a Certificate], purpose: Purpose) -> Result<(), Fault<'a>> {
        for (depth, &certificate) in path.iter().enumerate() {
            let cause = if !certificate.has_strong_key() {
                "has a key other than RSA (2048 to 8192 bits), ECDSA (256 bits or more) or Ed25519".to_owned()
            } else if depth + 1 == path.len() {
                // The truststore's own entry is trusted for any purpose.
                continue;
            } else if exceeds_path_length(certificate, &path[..depth]) {
                "has more CAs below it than its path length allows".to_owned()
            } else if self.is_system && certificate.is_signed_with_sha1() {
                "is signed with SHA-1".to_owned()
            } else if (depth == 0 || purpose == Purpose::Server)
                && let Some(missing) = missing_usage(certificate, purpose, depth == 0)
            {
                format!("lacks {missing}")
            } else {
                continue;
            };
            return Err(Fault(CertificateError::InvalidPurpose, cause, certificate));
        }
        Ok(())
    }
}

/// Whether a CA has more CAs below it than it allows (RFC 5280, section 6.1.4). AWS-LC ignores the
/// limit of a CA that has its issuer's name, and allows one more CA above a leaf that has. `below`
/// begins with the leaf.
fn exceeds_path_length(certificate: &Certificate, below: &[&Certificate]) -> bool {
    let count = below.iter().skip(1).filter(|link| !link.names_as_issuer(link)).count();
    let Ok(parsed) = store::parse(&certificate.der) else { return count > 0 };
    let limit = parsed.basic_constraints().ok().flatten().and_then(|found| found.value.path_len_constraint);
    limit.is_some_and(|limit| count > limit as usize)
}

fn missing_usage(certificate: &Certificate, purpose: Purpose, is_leaf: bool) -> Option<&'static str> {
    use ParsedExtension::{ExtendedKeyUsage, KeyUsage, NSCertType, ParseError};
    // The OIDs of keyUsage, extendedKeyUsage and nsCertType.
    const USAGE_EXTENSIONS: [&str; 3] = ["2.5.29.15", "2.5.29.37", "2.16.840.1.113730.1.1"];
    let Ok(parsed) = store::parse(&certificate.der) else { return Some("a valid encoding") };
    parsed.extensions().iter().find_map(|extension| match (extension.parsed_extension(), purpose) {
        (ExtendedKeyUsage(usage), Purpose::Client) if !usage.any && !usage.client_auth => {
            Some("clientAuth in extendedKeyUsage")
        }
        (ExtendedKeyUsage(usage), Purpose::Server) if !usage.any && !usage.server_auth => {
            Some("serverAuth in extendedKeyUsage")
        }
        (KeyUsage(usage), _) if is_leaf && !usage.digital_signature() => Some("digitalSignature in keyUsage"),
        (NSCertType(usage), Purpose::Client) if is_leaf && !usage.ssl_client() => Some("client in nsCertType"),
        (NSCertType(usage), Purpose::Server) if is_leaf && !usage.ssl_server() => Some("server in nsCertType"),
        (ParseError { .. }, _) if USAGE_EXTENSIONS.contains(&&*extension.oid.to_id_string()) => {
            Some("a valid encoding")
        }
        _ => None,
    })
}

fn explain(error: PathError<'_>) -> Fault<'_> {
    use CertificateError::{BadEncoding, BadSignature, Expired, NotValidYet, UnknownIssuer};
    let other = format!("fails validation ({})", error.text());
    let (kind, cause) = match error.code {
        lc::X509_V_ERR_CERT_HAS_EXPIRED => (Expired, "has expired"),
        lc::X509_V_ERR_CERT_NOT_YET_VALID => (NotValidYet, "is not valid yet"),
        lc::X509_V_ERR_CERT_SIGNATURE_FAILURE => (BadSignature, "is signed with MD5, or not with its issuer's key"),
        lc::X509_V_ERR_INVALID_CA => {
            (UnknownIssuer, "is not a CA (CA:TRUE and keyCertSign), so it cannot vouch for others")
        }
        lc::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT => {
            (UnknownIssuer, "has its issuer's name and is not in the truststore")
        }
        lc::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY | lc::X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN => {
            (UnknownIssuer, "does not lead to a CA in the truststore")
        }
        _ => (BadEncoding, other.as_str()),
    };
    Fault(kind, cause.to_owned(), error.certificate)
}

/// Names a certificate in one bounded line.
pub(super) fn describe(der: &[u8]) -> String {
    let Ok(parsed) = store::parse(der) else { return "a certificate".to_owned() };
    let [subject, issuer, serial] =
        [distinguished_name(parsed.subject()), distinguished_name(parsed.issuer()), format!("{:X}", parsed.serial)]
            .map(|text| text.chars().take(NAME_CHARS_MAX).collect::<String>());
    format!("the certificate {subject:?} (issuer {issuer:?}, serial {serial})")
}
