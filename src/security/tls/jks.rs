//! Reads Java's JKS and JCEKS stores, which share one layout: a header, the entries, and a digest
//! that depends on the store's password. Numbers are big-endian.

use super::encrypted_key::utf16;
use bytes::Buf;
use rookery_base::config::Secret;
use sha1::{Digest, Sha1};

const MALFORMED: &str = "the JKS store is incomplete or malformed";
const DIGEST_SALT: &[u8] = b"Mighty Aphrodite";
const PRIVATE_KEY: u32 = 1;
const CERTIFICATE: u32 = 2;
const SECRET_KEY: u32 = 3;

/// A trusted certificate, or an encrypted key with its chain.
pub(super) struct JksEntry<'a> {
    pub key: Option<&'a [u8]>,
    pub chain: Vec<&'a [u8]>,
}

/// Returns the entries of a store. As in Java, the digest is not checked without a password.
pub(super) fn parse<'a>(content: &'a [u8], password: Option<&Secret>) -> Result<Vec<JksEntry<'a>>, &'static str> {
    let (body, digest) = content.split_last_chunk::<20>().ok_or(MALFORMED)?;
    if let Some(password) = password {
        let expected =
            Sha1::new().chain_update(utf16(password)).chain_update(DIGEST_SALT).chain_update(body).finalize();
        if expected[..] != digest[..] {
            return Err("the password is wrong, or the JKS store is damaged");
        }
    }
    let mut reader = Reader(body);
    let _magic = reader.number()?;
    let version = reader.number()?;
    let entries = (0..reader.number()?).map(|_| reader.entry(version)).collect::<Result<_, _>>()?;
    if reader.0.is_empty() { Ok(entries) } else { Err(MALFORMED) }
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn entry(&mut self, version: u32) -> Result<JksEntry<'a>, &'static str> {
        let kind = self.number()?;
        let _alias = self.text()?;
        let _created = self.take(8)?;
        let (key, count) = match kind {
            PRIVATE_KEY => (Some(self.bytes()?), self.number()?),
            CERTIFICATE => (None, 1),
            // A serialized Java object, whose length is not stored.
            SECRET_KEY => return Err("it holds a secret key; remove that from a copy with `keytool -delete`"),
            _ => return Err(MALFORMED),
        };
        let mut chain = Vec::new();
        for _ in 0..count {
            if version > 1 {
                let _certificate_type = self.text()?;
            }
            chain.push(self.bytes()?);
        }
        Ok(JksEntry { key, chain })
    }

    fn number(&mut self) -> Result<u32, &'static str> {
        self.0.try_get_u32().map_err(|_| MALFORMED)
    }

    fn text(&mut self) -> Result<&'a [u8], &'static str> {
        let length = self.0.try_get_u16().map_err(|_| MALFORMED)?;
        self.take(length.into())
    }

    fn bytes(&mut self) -> Result<&'a [u8], &'static str> {
        let length = self.number()?;
        self.take(length as usize)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], &'static str> {
        self.0.split_off(..length).ok_or(MALFORMED)
    }
}
