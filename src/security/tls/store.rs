//! Reads keys and certificates from PEM, PKCS12, JKS and JCEKS stores, and never quotes them.
//!
//! The content decides the format: `ssl.keystore.type` defaults to JKS, while `keytool` has written
//! PKCS12 since Java 9, also into files named `.jks`.

use super::subject::distinguished_name;
use super::x509::Certificate;
use super::{encrypted_key, jks};
use crate::reload::{self, Content};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use p12_keystore::Pkcs12Archive;
use rookery_base::config::Secret;
use rookery_base::encoding;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::path::Path;
use x509_parser::certificate::X509Certificate;

const PEM_BEGIN: &str = "-----BEGIN ";

/// A setting that names a file or holds PEM text.
pub(super) struct Input {
    pub setting: &'static str,
    pub value: Secret,
}

impl Input {
    /// The file that the setting names, if any. PEM text in a setting for a path must not be
    /// printed as a file name.
    fn path(&self) -> Option<&str> {
        Some(self.value.expose()).filter(|value| self.setting.ends_with(".location") && !value.contains(PEM_BEGIN))
    }
}

/// A keystore or a truststore, which may consist of several inputs.
pub(super) struct Store {
    pub inputs: Vec<Input>,
    pub password: Option<Secret>,
    pub key_password: Option<Secret>,
}

/// A private key and its certificate chain, the key's own certificate first.
#[derive(Clone)]
pub(super) struct Identity {
    pub certified: CertifiedKey,
    /// When the first certificate of the chain expires, in seconds since the Unix epoch.
    pub expires: i64,
}

enum Key {
    Plain(PrivateKeyDer<'static>),
    /// A truststore may hold keys whose password is not configured.
    Encrypted(Vec<u8>),
}

#[derive(Default)]
struct Entries {
    keys: Vec<Key>,
    certificates: Vec<CertificateDer<'static>>,
    /// Issuers that a store holds only for a key's chain. Java does not trust them either.
    untrusted: Vec<CertificateDer<'static>>,
}

impl Store {
    /// The content of each input. Blocks on files.
    pub fn read(&self) -> Result<Vec<Content>, String> {
        let read = |input: &Input| match input.path() {
            Some(path) => reload::read(Path::new(path)).map_err(|why| self.error(&why)),
            None => Ok(Content::new(input.value.expose().into())),
        };
        self.inputs.iter().map(read).collect()
    }

    /// The first key that has a chain that is valid now.
    pub fn identity(&self, contents: &[Content]) -> Result<Identity, String> {
        let entries = self.decode(contents).map_err(|why| self.error(&why))?;
        let mut first_error = None;
        for key in &entries.keys {
            match entries.identity(key, self.key_password.as_ref().or(self.password.as_ref())) {
                Ok(identity) => return Ok(identity),
                Err(why) => first_error = first_error.or(Some(why)),
            }
        }
        Err(self.error(first_error.as_deref().unwrap_or("it has no private key")))
    }

    pub fn trusted(&self, contents: &[Content]) -> Result<Vec<Certificate>, String> {
        let certificates = self.decode(contents).map_err(|why| self.error(&why))?.certificates;
        let parsed: Option<Vec<_>> = certificates.iter().map(|der| Certificate::parse(der)).collect();
        parsed.filter(|all| !all.is_empty()).ok_or_else(|| self.error("it has no certificate, or a malformed one"))
    }

    /// The DER of each list in a PEM or DER file.
    pub fn revocation_lists(&self, contents: &[Content]) -> Result<Vec<Vec<u8>>, String> {
        let mut lists = Vec::new();
        for content in contents {
            // DER starts with a long ASN.1 sequence, which PEM text never does.
            if let [0x30, 0x81..=0x84, ..] = content[..] {
                lists.push(content.to_vec());
                continue;
            }
            let blocks = pem_blocks(content).map_err(|why| self.error(why))?;
            lists.extend(blocks.into_iter().filter(|(label, _)| label == "X509 CRL").map(|(_, der)| der));
        }
        if lists.is_empty() { Err(self.error("it has no revocation list in PEM or DER")) } else { Ok(lists) }
    }

    pub fn error(&self, why: &str) -> String {
        let name = |input: &Input| match input.path() {
            Some(path) => format!("{} = {path}", input.setting),
            None => input.setting.to_owned(),
        };
        format!("{}: {why}", self.inputs.iter().map(name).collect::<Vec<_>>().join(", "))
    }

    fn decode(&self, contents: &[Content]) -> Result<Entries, String> {
        let mut entries = Entries::default();
        for content in contents {
            match content[..] {
                // The magic numbers of JKS and JCEKS.
                [0xFE, 0xED, 0xFE, 0xED, ..] | [0xCE, 0xCE, 0xCE, 0xCE, ..] => {
                    entries.add_jks(content, self.password.as_ref())?;
                }
                // A long ASN.1 sequence, which no text begins with.
                [0x30, 0x80..=0x84, ..] => entries.add_pkcs12(content, self.password.as_ref())?,
                _ => entries.add_pem(content)?,
            }
        }
        Ok(entries)
    }
}

impl Entries {
    fn add_pkcs12(&mut self, content: &[u8], password: Option<&Secret>) -> Result<(), String> {
        let archive = Pkcs12Archive::from_pkcs12(content, password.map_or("", Secret::expose)).map_err(|error| {
            format!("the password is wrong, the key has another password, or this is no valid PKCS12 store ({error})")
        })?;
        self.keys
            .extend(archive.keys.iter().map(|bag| Key::Plain(PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into()))));
        for bag in &archive.certs {
            // OpenSSL marks no certificate as trusted.
            let is_trusted = bag.trusted || bag.local_key_id.is_some() || archive.keys.is_empty();
            let list = if is_trusted { &mut self.certificates } else { &mut self.untrusted };
            list.push(bag.cert.as_der().to_vec().into());
        }
        Ok(())
    }

    fn add_jks(&mut self, content: &[u8], password: Option<&Secret>) -> Result<(), String> {
        for entry in jks::parse(content, password)? {
            self.keys.extend(entry.key.map(|der| Key::Encrypted(der.to_vec())));
            let mut chain = entry.chain.iter().map(|der| CertificateDer::from(der.to_vec()));
            self.certificates.extend(chain.next());
            self.untrusted.extend(chain);
        }
        Ok(())
    }

    fn add_pem(&mut self, content: &[u8]) -> Result<(), String> {
        let blocks = pem_blocks(content)?;
        if blocks.is_empty() {
            return Err("it is neither PEM nor PKCS12 nor JKS".to_owned());
        }
        for (label, der) in blocks {
            match label.as_str() {
                "CERTIFICATE" => self.certificates.push(der.into()),
                "PRIVATE KEY" => self.keys.push(Key::Plain(PrivateKeyDer::Pkcs8(der.into()))),
                "RSA PRIVATE KEY" => self.keys.push(Key::Plain(PrivateKeyDer::Pkcs1(der.into()))),
                "EC PRIVATE KEY" => self.keys.push(Key::Plain(PrivateKeyDer::Sec1(der.into()))),
                "ENCRYPTED PRIVATE KEY" => self.keys.push(Key::Encrypted(der)),
                "X509 CRL" => return Err("move its revocation list to the file in ssl.crl.location".to_owned()),
                _ => {}
            }
        }
        Ok(())
    }

    fn identity(&self, key: &Key, password: Option<&Secret>) -> Result<Identity, String> {
        let key = match key {
            Key::Plain(key) => key.clone_key(),
            Key::Encrypted(der) => encrypted_key::decrypt(der, password)?,
        };
        let signer = any_supported_type(&key)
            .map_err(|_| "the private key must be RSA (2048 to 8192 bits), ECDSA (P-256, P-384, P-521) or Ed25519")?;
        let all = self.untrusted.iter().chain(&self.certificates);
        let mut unused = all.map(|der| Ok((der, parse(der)?))).collect::<Result<Vec<_>, String>>()?;
        // A store may hold both an expired certificate and its renewal.
        unused.sort_by_key(|(_, certificate)| !certificate.validity().is_valid());
        let is_own = |certificate: &X509Certificate| {
            signer.public_key().is_some_and(|key| *key == *certificate.public_key().raw)
        };
        let mut next = unused.iter().position(|(_, certificate)| is_own(certificate));
        let mut chain = Vec::new();
        let mut expires = i64::MAX;
        while let Some((der, certificate)) = next.map(|at| unused.remove(at)) {
            let [subject, issuer] = [certificate.subject(), certificate.issuer()].map(distinguished_name);
            let validity = certificate.validity();
            if !validity.is_valid() {
                return Err(format!(
                    "the certificate {subject:?} is valid only from {} to {}",
                    validity.not_before, validity.not_after
                ));
            }
            expires = expires.min(validity.not_after.timestamp());
            chain.push(der.clone());
            next =
                unused.iter().position(|(_, other)| subject != issuer && distinguished_name(other.subject()) == issuer);
        }
        if chain.is_empty() {
            return Err("no certificate matches the private key".to_owned());
        }
        Ok(Identity { certified: CertifiedKey::new(chain, signer), expires })
    }
}

/// The label and the DER of each block. Line breaks are optional, because a properties file joins
/// continued lines.
fn pem_blocks(content: &[u8]) -> Result<Vec<(String, Vec<u8>)>, &'static str> {
    const MALFORMED: &str = "a PEM block is incomplete or malformed";
    let mut blocks = Vec::new();
    // The text between the blocks may have any encoding (RFC 7468, section 2).
    let text = encoding::decode(content).unwrap_or_else(|_| String::from_utf8_lossy(content).into_owned());
    for block in text.split(PEM_BEGIN).skip(1) {
        let (label, rest) = block.split_once("-----").ok_or(MALFORMED)?;
        let (body, _) = rest.split_once("-----END ").ok_or(MALFORMED)?;
        if body.contains("DEK-Info") {
            return Err("the key uses OpenSSL's legacy encryption; convert it with `openssl pkcs8 -topk8`");
        }
        let der = BASE64_STANDARD.decode(body.split_whitespace().collect::<String>()).map_err(|_| MALFORMED)?;
        blocks.push((label.to_owned(), der));
    }
    Ok(blocks)
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, &'static str> {
    x509_parser::parse_x509_certificate(der)
        .map(|(_, certificate)| certificate)
        .map_err(|_| "a certificate is malformed")
}
