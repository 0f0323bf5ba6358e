//! Keeps credentials out of the audit entries of requests that contain a server address.
//!
//! An operator may put them into an address, or into a field that the route does not have. The
//! route refuses both, but a refused request is recorded too.

use super::select;
use rookery_api::{CreateMirror, MirrorSettings, VoterToAdd};
use rookery_base::config::mirror_sources::host_of;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The body to record instead, if one of the listed fields holds an address.
pub(super) fn without_credentials(names: &[&str], body: &[u8]) -> Option<Vec<u8>> {
    let hide_sources = |settings: &mut MirrorSettings| settings.source.iter_mut().for_each(hide);
    let rewritten = if names.contains(&"settings") {
        rewrite(body, |request: &mut CreateMirror| hide_sources(&mut request.settings))
    } else if names.contains(&"source") {
        rewrite(body, hide_sources)
    } else if names.contains(&"peer_address") {
        rewrite(body, |voter: &mut VoterToAdd| voter.peer_address.iter_mut().for_each(hide))
    } else {
        return None;
    };
    // The route cannot parse the body either, so it changes nothing, and the resource suffices.
    Some(rewritten.or_else(|_| serde_json::to_vec(&select(&[names[0], "dry_run"], body))).unwrap_or_default())
}

fn rewrite<T: Serialize + DeserializeOwned>(body: &[u8], edit: impl FnOnce(&mut T)) -> serde_json::Result<Vec<u8>> {
    let mut request = T::deserialize(&mut serde_json::Deserializer::from_slice(body))?;
    edit(&mut request);
    serde_json::to_vec(&request)
}

fn hide(address: &mut String) {
    let trimmed = address.trim();
    *address = if host_of(trimmed).is_some() { trimmed } else { "[hidden]" }.to_owned();
}
