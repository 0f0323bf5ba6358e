//! Decrypts a PKCS8 `EncryptedPrivateKeyInfo`: PBES2 and PBES1 (RFC 8018), the schemes of PKCS12
//! (RFC 7292), and those of JKS and JCEKS. The old schemes are weak; Rookery only reads them.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use des::{Des, TdesEde3};
use md5::Md5;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use rc2::Rc2;
use rookery_base::config::Secret;
use rustls::pki_types::PrivateKeyDer;
use sha1::{Digest, Sha1};
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::x509::AlgorithmIdentifier;
use zeroize::Zeroizing;

const PBES2: &str = "1.2.840.113549.1.5.13";
const MD5_DES: &str = "1.2.840.113549.1.5.3";
const SHA1_3DES: &str = "1.2.840.113549.1.12.1.3";
const SHA1_RC2_128: &str = "1.2.840.113549.1.12.1.5";
const SHA1_RC2_40: &str = "1.2.840.113549.1.12.1.6";
const JKS: &str = "1.3.6.1.4.1.42.2.17.1.1";
const JCEKS: &str = "1.3.6.1.4.1.42.2.19.1";
/// Java's limit. A damaged count must not stall a reload.
const ITERATIONS_MAX: i32 = 5_000_000;

pub(super) fn decrypt(der: &[u8], password: Option<&Secret>) -> Result<PrivateKeyDer<'static>, &'static str> {
    let password = password.ok_or("the key is encrypted, and ssl.key.password is not set")?;
    let key = EncryptedKey::parse(der, password).ok_or("the encrypted key is malformed")?;
    let plain = match key.scheme.algorithm.to_id_string().as_str() {
        PBES2 => pkcs8::EncryptedPrivateKeyInfoRef::try_from(der)
            .and_then(|key| key.decrypt(password.expose()))
            .map(|key| key.as_bytes().to_vec())
            .ok(),
        MD5_DES => key.md5_des(),
        SHA1_3DES => key.pkcs12::<TdesEde3>(24),
        SHA1_RC2_128 => key.pkcs12::<Rc2>(16),
        SHA1_RC2_40 => key.pkcs12::<Rc2>(5),
        JKS => key.jks(),
        JCEKS => key.jceks(),
        _ => return Err("the key's cipher is not supported; convert it with `openssl pkcs8 -topk8 -v2 aes256`"),
    };
    // A wrong password may still yield valid padding.
    let plain = plain.and_then(|plain| PrivateKeyDer::try_from(plain).ok());
    plain.ok_or("ssl.key.password is wrong or missing, or the key is damaged")
}

pub(super) fn utf16(password: &Secret) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(password.expose().encode_utf16().flat_map(u16::to_be_bytes).collect())
}

struct EncryptedKey<'a> {
    scheme: AlgorithmIdentifier<'a>,
    data: &'a [u8],
    password: &'a Secret,
}

impl<'a> EncryptedKey<'a> {
    fn parse(der: &'a [u8], password: &'a Secret) -> Option<Self> {
        let (rest, scheme) = AlgorithmIdentifier::from_der(Any::from_der(der).ok()?.1.data).ok()?;
        Some(Self { scheme, data: Any::from_der(rest).ok()?.1.data, password })
    }

    fn salt_and_iterations(&self) -> Option<(&'a [u8], i32)> {
        let (rest, salt) = Any::from_der(self.scheme.parameters.as_ref()?.data).ok()?;
        let iterations = Any::from_der(rest).ok()?.1.as_i32().ok()?;
        (1..=ITERATIONS_MAX).contains(&iterations).then_some((salt.data, iterations))
    }

    fn cbc<C: KeyInit + BlockCipherDecrypt>(&self, key: &[u8], iv: &[u8]) -> Option<Vec<u8>> {
        cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?.decrypt_padded_vec::<Pkcs7>(self.data).ok()
    }

    fn pkcs12<C: KeyInit + BlockCipherDecrypt>(&self, key_bytes: usize) -> Option<Vec<u8>> {
        let (salt, iterations) = self.salt_and_iterations()?;
        let derive =
            |kind, length| derive_key_utf8::<Sha1>(self.password.expose(), salt, kind, iterations, length).ok();
        self.cbc::<C>(&derive(Pkcs12KeyType::EncryptionKey, key_bytes)?, &derive(Pkcs12KeyType::Iv, 8)?)
    }

    fn md5_des(&self) -> Option<Vec<u8>> {
        let (salt, iterations) = self.salt_and_iterations()?;
        let first = Md5::new().chain_update(self.password.expose()).chain_update(salt).finalize();
        let derived = (1..iterations).fold(first, |hash, _| Md5::digest(hash));
        self.cbc::<Des>(&derived[..8], &derived[8..])
    }

    /// Each half of the salt yields half of the key material.
    fn jceks(&self) -> Option<Vec<u8>> {
        let (salt, iterations) = self.salt_and_iterations()?;
        let step = |input: &[u8]| Md5::new().chain_update(input).chain_update(self.password.expose()).finalize();
        let derive = |half: &[u8]| (1..iterations).fold(step(half), |hash, _| step(&hash[..]));
        let derived: Vec<u8> = salt.get(..8)?.chunks(4).flat_map(derive).collect();
        self.cbc::<TdesEde3>(&derived[..24], &derived[24..])
    }

    /// A salt, the key XORed with a chain of hashes, and a checksum.
    fn jks(&self) -> Option<Vec<u8>> {
        let (salt, rest) = self.data.split_first_chunk::<20>()?;
        let (encrypted, checksum) = rest.split_last_chunk::<20>()?;
        let password = utf16(self.password);
        let hash = |input: &[u8]| Sha1::new().chain_update(&password[..]).chain_update(input).finalize();
        let stream = std::iter::successors(Some(hash(salt)), |block| Some(hash(&block[..]))).flatten();
        let plain: Vec<u8> = encrypted.iter().zip(stream).map(|(byte, mask)| byte ^ mask).collect();
        (hash(&plain)[..] == checksum[..]).then_some(plain)
    }
}
