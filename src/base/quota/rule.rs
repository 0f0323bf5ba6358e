//! Finds the quota that applies to a client, by Kafka's order of precedence.

use super::{Client, QuotaKind};
use rookery_raft::controller::security_control::{ENTITY_CLIENT_ID, ENTITY_IP, ENTITY_USER};
use rookery_raft::image::ClientQuotasImage;
use rookery_raft::record::QuotaEntity;

/// A quota as it applies to one client. Clients with equal rules share a bucket.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Rule<'a> {
    pub kind: QuotaKind,
    /// Units per second.
    pub rate: f64,
    /// `None` if all users share the quota.
    pub user: Option<&'a str>,
    /// The client id or the address. `None` if all of the user's clients share the quota.
    pub client: Option<&'a str>,
    /// Whether `client` matched a default, so that clients can create any number of buckets.
    pub is_default_client: bool,
}

/// How an entity refers to a user, a client id or an address.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Named,
    Default,
    Absent,
}

impl Part {
    const BY_PRECEDENCE: [Self; 3] = [Self::Named, Self::Default, Self::Absent];

    fn entity(self, kind: &str, name: &str) -> Option<QuotaEntity> {
        (self != Self::Absent)
            .then(|| QuotaEntity { kind: kind.to_owned(), name: (self == Self::Named).then(|| name.to_owned()) })
    }
}

impl<'a> Rule<'a> {
    pub fn for_client(image: &ClientQuotasImage, kind: QuotaKind, client: Client<'a>) -> Option<Self> {
        let find = |user: Part, id: Part| {
            let parts = [id.entity(ENTITY_CLIENT_ID, client.client_id), user.entity(ENTITY_USER, client.user)];
            let entity: Vec<QuotaEntity> = parts.into_iter().flatten().collect();
            Some(Self {
                kind,
                rate: *image.of(&entity)?.get(kind.key())?,
                user: (user != Part::Absent).then_some(client.user),
                client: (id != Part::Absent).then_some(client.client_id),
                is_default_client: id == Part::Default,
            })
        };
        Part::BY_PRECEDENCE.into_iter().find_map(|user| Part::BY_PRECEDENCE.into_iter().find_map(|id| find(user, id)))
    }

    pub fn for_address(image: &ClientQuotasImage, address: &'a str) -> Option<Self> {
        let kind = QuotaKind::Connection;
        Part::BY_PRECEDENCE.into_iter().find_map(|part| {
            let rate = *image.of(&[part.entity(ENTITY_IP, address)?])?.get(kind.key())?;
            Some(Self { kind, rate, user: None, client: Some(address), is_default_client: part == Part::Default })
        })
    }
}
