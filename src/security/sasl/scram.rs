//! SCRAM's keys, proofs and signatures (RFC 5802, section 3).
//!
//! Like Kafka, it uses a password's UTF-8 bytes without SASLprep.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac, pbkdf2};
use rand::distr::{Alphanumeric, SampleString};
use rookery_raft::controller::security_control::SCRAM_ITERATIONS;
use rookery_raft::record::{ScramMechanism, UserScramCredential};
use std::num::NonZeroU32;
use zeroize::Zeroizing;

pub const ITERATIONS_MIN: i32 = *SCRAM_ITERATIONS.start();
/// Salts look like those of Kafka's tools, so that one form of decoy fits both.
const SALT_ALPHABET: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyz";
const SALT_CHARS: usize = 25;
const NONCE_CHARS: usize = 32;

fn algorithms(mechanism: ScramMechanism) -> (hmac::Algorithm, pbkdf2::Algorithm) {
    match mechanism {
        ScramMechanism::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        ScramMechanism::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
    }
}

fn mac(mechanism: ScramMechanism, key: &[u8], message: &str) -> Vec<u8> {
    let (algorithm, _) = algorithms(mechanism);
    hmac::sign(&hmac::Key::new(algorithm, key), message.as_bytes()).as_ref().to_vec()
}

fn hash(mechanism: ScramMechanism, bytes: &[u8]) -> Vec<u8> {
    let (algorithm, _) = algorithms(mechanism);
    digest::digest(algorithm.digest_algorithm(), bytes).as_ref().to_vec()
}

/// The length of the mechanism's keys, proofs and salted passwords.
pub fn key_bytes(mechanism: ScramMechanism) -> usize {
    let (algorithm, _) = algorithms(mechanism);
    algorithm.digest_algorithm().output_len()
}

pub(super) fn salt_from(random: &[u8]) -> Vec<u8> {
    random.iter().take(SALT_CHARS).map(|byte| SALT_ALPHABET[usize::from(*byte) % SALT_ALPHABET.len()]).collect()
}

pub fn random_salt() -> Vec<u8> {
    salt_from(&rand::random::<[u8; SALT_CHARS]>())
}

pub(super) fn random_nonce() -> String {
    Alphanumeric.sample_string(&mut rand::rng(), NONCE_CHARS)
}

/// Runs PBKDF2, which takes milliseconds.
pub fn salted_password(mechanism: ScramMechanism, password: &[u8], salt: &[u8], iterations: u32) -> Zeroizing<Vec<u8>> {
    let mut salted = Zeroizing::new(vec![0; key_bytes(mechanism)]);
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    let (_, algorithm) = algorithms(mechanism);
    pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
    salted
}

/// What a server stores for a password.
pub fn new_credential(
    user: &str,
    mechanism: ScramMechanism,
    password: &str,
    salt: Vec<u8>,
    iterations: i32,
) -> UserScramCredential {
    let salted = salted_password(mechanism, password.as_bytes(), &salt, iterations.unsigned_abs());
    let ScramKeys { stored_key, server_key, .. } = ScramKeys::new(mechanism, &salted);
    UserScramCredential { user: user.to_owned(), mechanism, salt, stored_key, server_key, iterations }
}

/// The keys with which a server verifies a client and proves itself.
#[derive(Clone)]
pub struct ScramKeys {
    mechanism: ScramMechanism,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl ScramKeys {
    pub fn new(mechanism: ScramMechanism, salted_password: &[u8]) -> Self {
        let stored_key = hash(mechanism, &client_key(mechanism, salted_password));
        Self { mechanism, stored_key, server_key: mac(mechanism, salted_password, "Server Key") }
    }

    pub(super) fn of(credential: &UserScramCredential) -> Self {
        Self {
            mechanism: credential.mechanism,
            stored_key: credential.stored_key.clone(),
            server_key: credential.server_key.clone(),
        }
    }

    pub(super) fn has_stored_key(&self, stored_key: &[u8]) -> bool {
        verify_slices_are_equal(&self.stored_key, stored_key).is_ok()
    }

    pub(super) fn client_proof(&self, salted_password: &[u8], auth_message: &str) -> Zeroizing<Vec<u8>> {
        self.mask(&client_key(self.mechanism, salted_password), auth_message)
    }

    pub(super) fn verifies(&self, proof: &[u8], auth_message: &str) -> bool {
        proof.len() == key_bytes(self.mechanism)
            && self.has_stored_key(&hash(self.mechanism, &self.mask(proof, auth_message)))
    }

    pub(super) fn server_signature(&self, auth_message: &str) -> Vec<u8> {
        mac(self.mechanism, &self.server_key, auth_message)
    }

    /// XOR with the ClientSignature turns the ClientKey into the proof, and back.
    fn mask(&self, bytes: &[u8], auth_message: &str) -> Zeroizing<Vec<u8>> {
        let signature = mac(self.mechanism, &self.stored_key, auth_message);
        Zeroizing::new(bytes.iter().zip(signature).map(|(left, right)| left ^ right).collect())
    }
}

fn client_key(mechanism: ScramMechanism, salted_password: &[u8]) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(mac(mechanism, salted_password, "Client Key"))
}
