//! A minimal certificate authority. Its keys are ECDSA P-256, which every Kafka client supports.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, Error, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rookery_base::clock;
use rookery_base::config::Secret;
use std::time::{Duration, SystemTime};

/// Certificates are backdated by this much, for machines whose clocks are behind.
const CLOCK_SKEW: Duration = Duration::from_secs(3600);

/// A root certificate and its key, in PEM.
pub struct Authority {
    pub certificate: String,
    pub key: Secret,
}

impl Authority {
    pub fn create(expires: SystemTime) -> Result<Self, Error> {
        // A unique name, so that one truststore can hold the CAs of several clusters.
        let mut params = params(&format!("Rookery CA {:08x}", rand::random::<u32>()), &[], expires)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Self { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem().into() })
    }

    /// A PEM keystore with the subject `CN=name`: for a server at `hosts`, or without hosts for a
    /// client. Neither kind can be used as the other.
    pub fn issue(&self, name: &str, hosts: &[String], expires: SystemTime) -> Result<Secret, Error> {
        let mut params = params(name, hosts, expires)?;
        let usage =
            if hosts.is_empty() { ExtendedKeyUsagePurpose::ClientAuth } else { ExtendedKeyUsagePurpose::ServerAuth };
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![usage];
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(self.key.expose())?)?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        // With the CA in the chain, a node also warns before the CA expires.
        Ok([key.serialize_pem(), params.signed_by(&key, &issuer)?.pem(), self.certificate.clone()].concat().into())
    }
}

fn params(name: &str, hosts: &[String], expires: SystemTime) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = (clock::now() - CLOCK_SKEW).into();
    params.not_after = expires.into();
    Ok(params)
}
