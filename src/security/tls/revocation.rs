//! Certificate revocation lists (RFC 5280, section 5), from the file in `ssl.crl.location`.
//!
//! # Invariants
//!
//! 1. A list only takes access away. A CA needs no list, and an outdated list still applies.
//! 2. The lists are reloaded apart from the stores, so a bad keystore cannot delay a revocation.
//!
//! The file is the operator's configuration, so every list in it applies. One that has a trusted
//! CA's name but not its signature may be damaged, and does not replace that CA's previous lists.
//! A list covers all certificates with its issuer's name, including those of the CA's earlier keys.
//! A list whose issuer is not in the truststore applies without a check of its signature.

use super::store::Store;
use super::subject::distinguished_name;
use super::trust::{Refusal, describe};
use super::x509::{Certificate, Crl};
use crate::reload::{Content, ReloadStatus};
use arc_swap::ArcSwap;
use rookery_base::findings::{Code, Finding};
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::sync::Arc;
use x509_parser::extensions::ParsedExtension;
use x509_parser::time::ASN1Time;

struct List {
    crl: Crl,
    issuer: String,
    has_wrong_signature: bool,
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
        let has_wrong_signature = !named.is_empty() && !named.iter().any(|entry| crl.is_signed_by(entry));
        Ok(Self { crl, issuer, has_wrong_signature, next_update: parsed.next_update() })
    }
}

#[derive(Default)]
struct LoadedCrls {
    contents: Vec<Content>,
    lists: Vec<Arc<List>>,
}

/// The current lists of one listener or client.
pub(super) struct Revocations {
    file: Store,
    loaded: ArcSwap<LoadedCrls>,
    status: ReloadStatus,
}

impl Revocations {
    /// Empty until [`Self::load`] succeeds.
    pub fn new(file: Store, owner: &str) -> Arc<Self> {
        let status = ReloadStatus::new(format!("revocation lists of {owner}"));
        Arc::new(Self { file, loaded: ArcSwap::default(), status })
    }

    /// Reads the lists, and returns whether the file has changed. Blocks.
    pub fn load(&self, trusted: &[Certificate]) -> Result<bool, String> {
        let contents = self.file.read()?;
        if contents == self.loaded.load().contents {
            return Ok(false);
        }
        let parse = |der: Vec<u8>| List::parse(&der, trusted).map(Arc::new).map_err(|why| self.file.error(&why));
        let mut lists: Vec<Arc<List>> =
            self.file.revocation_lists(&contents)?.into_iter().map(parse).collect::<Result<_, _>>()?;
        let mut previous = self.loaded.load().lists.clone();
        // A CA's old list stays in force if all of its new lists are wrongly signed.
        previous.retain(|old| {
            let mut successors = lists.iter().filter(|new| new.issuer == old.issuer).peekable();
            !old.has_wrong_signature && successors.peek().is_some() && successors.all(|new| new.has_wrong_signature)
        });
        lists.append(&mut previous);
        self.loaded.store(Arc::new(LoadedCrls { contents, lists }));
        Ok(true)
    }

    /// Like `load`, but keeps a failure for the health report. Returns whether the lists have
    /// changed.
    pub fn reload(&self, trusted: &[Certificate]) -> bool {
        let outcome = self.load(trusted);
        self.status.record(outcome.clone());
        outcome == Ok(true)
    }

    pub fn check(&self, path: &[CertificateDer<'_>]) -> Result<(), Refusal> {
        let loaded = self.loaded.load();
        let mut certificates = path.iter().filter_map(|der| Certificate::parse(der));
        match certificates.find(|certificate| loaded.lists.iter().any(|list| list.crl.lists(certificate))) {
            Some(revoked) => Err(Refusal {
                kind: CertificateError::Revoked,
                message: format!("{} is revoked", describe(&revoked.der)),
            }),
            None => Ok(()),
        }
    }

    /// A failed reload, and outdated or wrongly signed lists.
    pub fn findings(&self, now: UnixTime) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.status.finding());
        for list in &self.loaded.load().lists {
            let List { issuer, next_update, .. } = &**list;
            let invalid = |why: &str| Finding::new(Code::RevocationListInvalid, self.file.error(why)).about(issuer);
            if list.has_wrong_signature {
                findings.push(invalid(&format!("a list of {issuer:?} is not signed by the trusted CA of that name")));
            }
            if let Some(due) = next_update.filter(|due| due.timestamp() < now.as_secs().cast_signed()) {
                findings.push(invalid(&format!("the list of {issuer:?} is outdated since {due}")));
            }
        }
        findings
    }
}
