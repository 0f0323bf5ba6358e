//! Certificate revocation lists (RFC 5280, section 5), from the file in `ssl.crl.location`.
//!
//! # Invariants
//!
//! 1. A list only takes access away. A CA needs no list, and an outdated list still applies.
//! 2. No connection stays open with a listed certificate in its path. A connection is registered
//!    before its last check, and new lists are published before the connections are checked.
//! 3. The lists are reloaded apart from the stores, so a bad keystore cannot delay a revocation.
//!
//! A list must be signed by its issuer if the truststore has that issuer. The list of another CA,
//! such as an intermediate one, is trusted like the rest of the operator's configuration.

use super::store::Store;
use super::stream::Closer;
use super::subject::distinguished_name;
use super::trust::{Refusal, describe};
use super::verifier::VerifiedPath;
use super::x509::{Certificate, Crl};
use crate::security::reload::{Content, ReloadStatus};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::sync::{Arc, Weak};
use x509_parser::extensions::ParsedExtension;
use x509_parser::time::ASN1Time;

struct List {
    crl: Crl,
    issuer: String,
    /// Distinguishes trusted CAs that have the same name.
    signer: Option<Certificate>,
    next_update: Option<ASN1Time>,
}

impl List {
    fn parse(der: &[u8], trusted: &[Certificate]) -> Result<Self, String> {
        let parsed = Crl::parse(der).zip(x509_parser::parse_x509_crl(der).ok());
        let (crl, (_, parsed)) = parsed.ok_or("a revocation list is malformed")?;
        let issuer = distinguished_name(parsed.issuer());
        if parsed.extensions().iter().any(|extension| match extension.parsed_extension() {
            ParsedExtension::IssuingDistributionPoint(point) => point.indirect_crl,
            _ => extension.critical,
        }) {
            return Err(format!("the list of {issuer:?} is a delta or indirect list; use the CA's complete list"));
        }
        let named: Vec<_> = trusted.iter().filter(|entry| crl.names_as_issuer(entry)).collect();
        let signer = named.iter().find(|entry| crl.is_signed_by(entry));
        if signer.is_none() && !named.is_empty() {
            return Err(format!("the list of {issuer:?} is not signed by the truststore's CA of that name"));
        }
        let signer = signer.and_then(|entry| Certificate::parse(&entry.der));
        Ok(Self { crl, issuer, signer, next_update: parsed.next_update() })
    }

    fn revokes(&self, certificate: &Certificate) -> bool {
        self.crl.lists(certificate) && self.signer.as_ref().is_none_or(|signer| certificate.is_signed_by(signer))
    }
}

#[derive(Default)]
struct Loaded {
    contents: Vec<Content>,
    lists: Vec<List>,
}

/// The current lists of one listener or client, and the connections to which they apply.
pub(super) struct Revocations {
    file: Store,
    loaded: ArcSwap<Loaded>,
    status: ReloadStatus,
    connections: Mutex<Vec<(Weak<Closer>, VerifiedPath)>>,
}

impl Revocations {
    /// Empty until [`Self::load`] succeeds.
    pub fn new(file: Store, owner: &str) -> Arc<Self> {
        let status = ReloadStatus::new(format!("revocation lists of {owner}"));
        Arc::new(Self { file, loaded: ArcSwap::default(), status, connections: Mutex::default() })
    }

    /// Returns whether the file has changed. Blocks on it.
    pub fn load(&self, trusted: &[Certificate]) -> Result<bool, String> {
        let contents = self.file.read()?;
        if contents == self.loaded.load().contents {
            return Ok(false);
        }
        let parse = |der: Vec<u8>| List::parse(&der, trusted).map_err(|why| self.file.error(&why));
        let lists = self.file.revocation_lists(&contents)?.into_iter().map(parse).collect::<Result<_, _>>()?;
        self.loaded.store(Arc::new(Loaded { contents, lists }));
        Ok(true)
    }

    /// Closes the connections whose certificates are now listed. Calls must not overlap.
    pub fn reload(&self, trusted: &[Certificate]) {
        let outcome = self.load(trusted);
        // Taken out, so that handshakes do not wait for the checks.
        let mut connections = std::mem::take(&mut *self.connections.lock());
        connections.retain(|(closer, path)| {
            let Some(closer) = closer.upgrade() else { return false };
            if outcome == Ok(true)
                && let Err(reason) = self.check(path)
            {
                tracing::warn!(%reason, "closing a connection");
                closer.close();
                return false;
            }
            true
        });
        self.connections.lock().append(&mut connections);
        self.status.record(outcome);
    }

    pub fn check(&self, path: &[CertificateDer<'_>]) -> Result<(), Refusal> {
        let loaded = self.loaded.load();
        let mut certificates = path.iter().filter_map(|der| Certificate::parse(der));
        match certificates.find(|certificate| loaded.lists.iter().any(|list| list.revokes(certificate))) {
            Some(revoked) => Err(Refusal {
                kind: CertificateError::Revoked,
                message: format!("{} is revoked", describe(&revoked.der)),
            }),
            None => Ok(()),
        }
    }

    /// Fails if a certificate was revoked during the handshake.
    pub fn watch(&self, closer: Weak<Closer>, path: &VerifiedPath) -> Result<(), Refusal> {
        self.connections.lock().push((closer, path.clone()));
        self.check(path)
    }

    /// A failed reload, and outdated lists.
    pub fn warnings(&self, now: UnixTime) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.status.warning());
        for List { issuer, next_update, .. } in &self.loaded.load().lists {
            if let Some(due) = next_update.filter(|due| due.timestamp() < now.as_secs().cast_signed()) {
                warnings.push(self.file.error(&format!("the list of {issuer:?} is outdated since {due}; replace it")));
            }
        }
        warnings
    }
}
