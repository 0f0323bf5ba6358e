//! The cluster secret (`cluster.secret.file`). A process that holds it is trusted as a node.
//!
//! The file has one base64 key per line. The first key signs, and all keys verify. HKDF-SHA-256
//! (RFC 5869) derives a separate HMAC key for each [`Purpose`].
//!
//! A rotation has three steps. Nodes that are one step apart accept each other's signatures.
//!
//! | step | file | signs | verifies |
//! |---|---|---|---|
//! | add | `OLD`, `NEW` | old | both |
//! | promote | `NEW`, `OLD` | new | both |
//! | retire | `NEW`, `retired OLD` | new | new; old only for audit entries |

use super::reload::{self, ReloadStatus};
use crate::config::Secret;
use aws_lc_rs::{constant_time, hkdf, hmac};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;
use zeroize::Zeroizing;

/// The length of a signature.
pub(crate) const TAG_BYTES: usize = 32;
pub(crate) const KEY_BYTES: usize = 32;
/// Begins the line of a key that verifies only audit entries.
pub(crate) const RETIRED: &str = "retired ";
/// Bounds the work that an invalid signature causes.
const ACTIVE_KEYS_MAX: usize = 4;

/// What a signature is for. It is valid for no other purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Peer,
    Gossip,
    HttpSession,
    Audit,
    ScramSalt,
    Operator,
}

/// The HKDF label of each [`Purpose`], in order. Other nodes and stored signatures depend on them.
const LABELS: [&str; 6] = ["peer", "gossip", "http session", "audit", "scram salt", "operator"];

/// The keys of a secret file, in base64.
#[derive(Default, PartialEq)]
pub(crate) struct SecretFile {
    pub active: Vec<Secret>,
    pub retired: Vec<Secret>,
}

impl SecretFile {
    /// Errors never quote the file.
    pub fn read(path: &Path) -> Result<Self, String> {
        let content = reload::read(path)?;
        let mut file = Self::default();
        for (line, number) in String::from_utf8_lossy(&content).lines().map(str::trim).zip(1..) {
            let (keys, key) = match line.strip_prefix(RETIRED) {
                Some(key) => (&mut file.retired, key.trim()),
                None if line.is_empty() || line.starts_with('#') => continue,
                None => (&mut file.active, line),
            };
            if !BASE64_STANDARD.decode(key).map(Zeroizing::new).is_ok_and(|key| key.len() >= KEY_BYTES) {
                return Err(format!("line {number} is not a key of at least {KEY_BYTES} bytes in base64"));
            }
            keys.push(key.into());
        }
        match file.active.len() {
            1..=ACTIVE_KEYS_MAX => Ok(file),
            count => Err(format!("the file has {count} active keys instead of 1 to {ACTIVE_KEYS_MAX}")),
        }
    }
}

struct DerivedKeys([hmac::Key; LABELS.len()]);

impl DerivedKeys {
    fn new(key: &Secret) -> Self {
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, b"rookery cluster secret").extract(key.expose().as_bytes());
        Self(LABELS.map(|label| {
            extracted.expand(&[label.as_bytes()], hmac::HMAC_SHA256).expect("one block is a valid length").into()
        }))
    }

    fn sign(&self, purpose: Purpose, parts: &[&[u8]]) -> [u8; TAG_BYTES] {
        let mut context = hmac::Context::with_key(&self.0[purpose as usize]);
        for part in parts {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        context.sign().as_ref().try_into().expect("the length of SHA-256")
    }
}

struct KeyRing {
    file: SecretFile,
    /// Of the active keys, then of the retired ones.
    derived: Vec<DerivedKeys>,
}

impl KeyRing {
    fn new(file: SecretFile) -> Self {
        Self { derived: file.active.iter().chain(&file.retired).map(DerivedKeys::new).collect(), file }
    }

    fn verify(&self, purpose: Purpose, parts: &[&[u8]], tag: &[u8]) -> bool {
        let usable = if purpose == Purpose::Audit { self.derived.len() } else { self.file.active.len() };
        let mut expected = self.derived[..usable].iter().map(|keys| keys.sign(purpose, parts));
        expected.any(|expected| constant_time::verify_slices_are_equal(&expected, tag).is_ok())
    }
}

/// Signs and verifies with the current content of the secret file.
pub(crate) struct ClusterSecret {
    path: PathBuf,
    ring: watch::Sender<KeyRing>,
    pub(super) status: ReloadStatus,
}

impl ClusterSecret {
    pub fn load(path: &Path) -> Result<Arc<Self>, String> {
        Ok(Self::new(path.to_owned(), SecretFile::read(path)?))
    }

    fn new(path: PathBuf, file: SecretFile) -> Arc<Self> {
        let status = ReloadStatus::new("cluster secret".to_owned());
        Arc::new(Self { path, ring: watch::Sender::new(KeyRing::new(file)), status })
    }

    /// HMAC-SHA-256 over `parts` and their lengths.
    pub fn sign(&self, purpose: Purpose, parts: &[&[u8]]) -> [u8; TAG_BYTES] {
        self.ring.borrow().derived[0].sign(purpose, parts)
    }

    pub fn verify(&self, purpose: Purpose, parts: &[&[u8]], tag: &[u8]) -> bool {
        self.ring.borrow().verify(purpose, parts, tag)
    }

    /// Resolves once `tag` no longer verifies, because its key was retired or removed.
    pub async fn revoked(&self, purpose: Purpose, parts: &[&[u8]], tag: &[u8]) {
        let _ = self.ring.subscribe().wait_for(|ring| !ring.verify(purpose, parts, tag)).await;
    }

    /// Blocks on the file.
    pub(super) fn reload(&self) {
        self.status.record(SecretFile::read(&self.path).map(|file| self.replace(file)));
    }

    fn replace(&self, file: SecretFile) -> bool {
        let is_changed = self.ring.borrow().file != file;
        if is_changed {
            self.ring.send_replace(KeyRing::new(file));
        }
        is_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(seed: u8) -> String {
        BASE64_STANDARD.encode([seed; KEY_BYTES])
    }

    fn file(seeds: &[u8]) -> SecretFile {
        SecretFile { active: seeds.iter().map(|seed| key(*seed).into()).collect(), retired: Vec::new() }
    }

    impl ClusterSecret {
        /// A secret with one active key for each seed.
        pub fn of(seeds: &[u8]) -> Arc<Self> {
            Self::new(PathBuf::new(), file(seeds))
        }

        pub fn change_to(&self, seeds: &[u8]) {
            self.replace(file(seeds));
        }
    }

    #[test]
    fn a_signature_is_bound_to_its_key_its_purpose_and_the_borders_of_its_parts() {
        let tag = ClusterSecret::of(&[1, 3]).sign(Purpose::Peer, &[b"ab", b"c"]);
        let secret = ClusterSecret::of(&[2, 1]);
        assert!(secret.verify(Purpose::Peer, &[b"ab", b"c"], &tag));
        assert!(!secret.verify(Purpose::Gossip, &[b"ab", b"c"], &tag));
        assert!(!secret.verify(Purpose::Peer, &[b"a", b"bc"], &tag));
        assert!(!secret.verify(Purpose::Peer, &[b"ab", b"c"], &tag[..16]));
        assert!(!ClusterSecret::of(&[3]).verify(Purpose::Peer, &[b"ab", b"c"], &tag));
    }

    #[test]
    fn a_broken_file_changes_nothing_and_a_retired_key_verifies_only_audit_entries() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, key(1)).unwrap();
        let secret = ClusterSecret::load(file.path()).unwrap();
        let signed = [Purpose::Peer, Purpose::Audit].map(|purpose| (purpose, secret.sign(purpose, &[])));
        let verified_with = |content: &str| {
            std::fs::write(&file, content).unwrap();
            secret.reload();
            signed.map(|(purpose, tag)| secret.verify(purpose, &[], &tag))
        };
        for broken in ["", "hunter22", &format!("retired {}", key(2)), &format!("{}\nhunter2", key(2))] {
            assert_eq!(verified_with(broken), [true, true]);
            assert!(!secret.status.warning().unwrap().contains("hunter"));
        }
        assert_eq!(verified_with(&format!("# rotated\r\n{}\r\nretired {}", key(2), key(1))), [false, true]);
        assert_eq!(secret.status.warning(), None);
    }
}
