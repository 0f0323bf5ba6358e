//! Compares passwords with the stored credentials, without sending a password or a key.
//!
//! The broker returns a user's salts. The caller derives SCRAM's StoredKey for each, and sends its
//! hash, which the broker compares. Neither step shows more than a login does.

use crate::Error;
use crate::admin::{Admin, preview};
use aws_lc_rs::digest::{SHA256, digest};
use base64::prelude::{BASE64_STANDARD, Engine};
use rookery_api::{PasswordComparison, PasswordQuery, PasswordSalt, PreviewRequest};
use rookery_base::config::Secret;
use rookery_raft::controller::security_control::SCRAM_ITERATIONS;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::ScramMechanism;
use rookery_security::sasl::scram::new_credential;

fn key_digest(stored_key: &[u8]) -> String {
    BASE64_STANDARD.encode(digest(&SHA256, stored_key))
}

/// Serves a [`PasswordQuery`] on a broker: returns the user's salts, and whether the digests match.
pub fn compare_password(image: &MetadataImage, query: &PasswordQuery) -> PasswordComparison {
    let stored = [ScramMechanism::Sha256, ScramMechanism::Sha512].map(|it| image.scram.credential(&query.user, it));
    let mut stored = Vec::from_iter(stored.into_iter().flatten());
    // Credentials with one salt have one password.
    stored.dedup_by(|second, first| first.salt == second.salt);
    let salts = stored.iter().map(|credential| PasswordSalt {
        mechanism: credential.mechanism.id(),
        salt: BASE64_STANDARD.encode(&credential.salt),
        iterations: credential.iterations,
    });
    let digests = Vec::from_iter(stored.iter().map(|credential| key_digest(&credential.stored_key)));
    PasswordComparison { salts: salts.collect(), matches: !digests.is_empty() && digests == query.digests }
}

fn derive(password: &Secret, salt: &PasswordSalt) -> Option<String> {
    let mechanism = ScramMechanism::from_id(salt.mechanism).filter(|_| SCRAM_ITERATIONS.contains(&salt.iterations))?;
    let bytes = BASE64_STANDARD.decode(&salt.salt).ok()?;
    Some(key_digest(&new_credential("", mechanism, password.expose(), bytes, salt.iterations).stored_key))
}

/// Whether each user has this password. The inner error says why the cluster does not compare.
pub async fn compare(admin: &mut impl Admin, users: &[(&str, Secret)]) -> Result<Result<Vec<bool>, String>, Error> {
    let mut matches = Vec::new();
    for batch in users.chunks(PreviewRequest::BRIEF_CHANGES_MAX) {
        admin.progress("passwords compared", matches.len(), users.len());
        let mut found: Vec<PasswordComparison> = Vec::new();
        // First for the salts, and then for the comparison.
        for _ in 0..2 {
            let queries = batch.iter().enumerate().map(|(index, (user, password))| {
                let salts = found.get(index).into_iter().flat_map(|found| &found.salts);
                let digests = salts.filter_map(|salt| derive(password, salt)).collect();
                PasswordQuery { user: (*user).to_owned(), digests }
            });
            let request = PreviewRequest { passwords: queries.collect(), ..Default::default() };
            found = match preview(admin, &request).await.map_err(Error::cannot("compare the passwords"))? {
                Ok(response) if response.passwords.len() == batch.len() => response.passwords,
                Ok(_) => return Ok(Err("the response omits them".to_owned())),
                Err(cause) => return Ok(Err(cause)),
            };
        }
        matches.extend(found.iter().map(|found| found.matches));
    }
    Ok(Ok(matches))
}
