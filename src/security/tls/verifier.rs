//! Connects [`Trust`] to rustls, for both sides of a handshake.
//!
//! rustls passes on only the kind of a refusal, and nothing about an accepted path. The verifier
//! therefore leaves its outcome in a task-local value, which [`observe`] returns.

use super::store;
use super::trust::{Purpose, Refusal, Trust};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::cell::Cell;
use std::sync::Arc;
use std::{fmt, io};

/// From the peer's certificate to an entry of the truststore. Empty without a certificate.
pub(super) type VerifiedPath = Vec<CertificateDer<'static>>;

tokio::task_local! {
    static OUTCOME: Cell<Option<Result<VerifiedPath, Refusal>>>;
}

/// Runs a handshake. If the peer's certificate is refused, the error holds the [`Refusal`].
pub(super) async fn observe<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<(T, VerifiedPath)> {
    OUTCOME.scope(Cell::default(), async { with_outcome(handshake.await) }).await
}

pub(super) fn observe_blocking<T>(handshake: impl FnOnce() -> io::Result<T>) -> io::Result<(T, VerifiedPath)> {
    OUTCOME.sync_scope(Cell::default(), || with_outcome(handshake()))
}

fn with_outcome<T>(result: io::Result<T>) -> io::Result<(T, VerifiedPath)> {
    let path = OUTCOME.with(Cell::take).transpose()?;
    Ok((result?, path.unwrap_or_default()))
}

fn report(outcome: Result<VerifiedPath, Refusal>) -> Result<(), Error> {
    let result = outcome.as_ref().map(|_| ()).map_err(|refusal| refusal.kind.clone().into());
    let _ = OUTCOME.try_with(|slot| slot.set(Some(outcome)));
    result
}

/// The certificate's public key. Signatures are checked with the bare key, because rustls cannot
/// parse a version 1 certificate.
fn public_key<'a>(certificate: &'a [u8]) -> Result<SubjectPublicKeyInfoDer<'a>, Error> {
    let parsed = store::parse(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let raw: &'a [u8] = parsed.tbs_certificate.subject_pki.raw;
    Ok(raw.into())
}

/// The methods that both verifier traits have.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = public_key(certificate)?;
            let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
            // In TLS 1.2, a scheme does not name the curve.
            let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
            let mut algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter());
            match algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
                true => Ok(HandshakeSignatureValid::assertion()),
                false => Err(CertificateError::BadSignature.into()),
            }
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trust").finish_non_exhaustive()
    }
}

/// Checks the certificates of a listener's clients.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub trust: Arc<Trust>,
    pub issuer_names: Vec<DistinguishedName>,
    pub is_mandatory: bool,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuer_names
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        report(self.trust.verify(leaf, issuers, Purpose::Client, None, now))?;
        Ok(ClientCertVerified::assertion())
    }

    signature_checks!();
}

/// Checks the certificate of a server.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    /// `None` accepts any certificate.
    pub trust: Option<Arc<Trust>>,
    pub checks_host: bool,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(trust) = &self.trust {
            report(trust.verify(leaf, issuers, Purpose::Server, self.checks_host.then_some(host), now))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}
