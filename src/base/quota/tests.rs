//! Client quotas: entity precedence, shared buckets, throttle times and connection rates.
//!
//! Each quota is a token bucket. A client that has used more than the bucket holds is in *debt*.

use super::table::BUCKETS_MAX;
use super::*;
use QuotaKind::{Connection, Fetch, Mutation, Produce, Request};
use futures_util::future::join_all;
use rookery_raft::ids::MetadataOffset;
use rookery_raft::record::{MetadataRecord, QuotaEntity};
use tokio::time::{Instant, sleep};

const ALICE: Client = Client { user: "alice", client_id: "app" };
const SECOND: Duration = Duration::from_secs(1);

/// `entity` is such as `client-id,user=alice`. A type without a name is its default.
fn set(quotas: &Quotas, entity: &str, kind: QuotaKind, value: Option<f64>) {
    let parts = entity.split(',').map(|part| {
        let mut fields = part.split('=').map(str::to_owned);
        QuotaEntity { kind: fields.next().unwrap(), name: fields.next() }
    });
    let base = MetadataImage { quotas: (**quotas.image.load()).clone(), ..Default::default() };
    let mut delta = MetadataDelta::new(Arc::new(base));
    let record = MetadataRecord::ClientQuota { entity: parts.collect(), key: kind.key().to_owned(), value };
    delta.replay(MetadataOffset(0), &record).unwrap();
    quotas.on_metadata_update(&delta, &Arc::new(delta.apply()));
}

fn with_quota(entity: &str, kind: QuotaKind, value: f64) -> Quotas {
    let quotas = Quotas::default();
    set(&quotas, entity, kind, Some(value));
    quotas
}

#[tokio::test(start_paused = true)]
async fn the_most_specific_entity_with_that_quota_applies() {
    let order = [
        "client-id=app,user=alice",
        "client-id,user=alice",
        "user=alice",
        "client-id=app,user",
        "client-id,user",
        "user",
        "client-id=app",
        "client-id",
    ];
    let quotas = with_quota(order[0], Fetch, 99.0);
    let rates = || order.into_iter().zip((1..).map(f64::from));
    rates().for_each(|(entity, rate)| set(&quotas, entity, Produce, Some(rate)));
    let cache = QuotaCache::default();
    for (entity, rate) in rates() {
        assert_eq!(cache.get(&quotas, ALICE).unwrap().get(Produce).unwrap().burst(), rate, "{entity}");
        set(&quotas, entity, Produce, None);
    }
    assert!(cache.get(&quotas, Client { client_id: "other", ..ALICE }).is_none());
    set(&quotas, order[0], Fetch, None);
    assert!(!quotas.is_active());
}

#[tokio::test(start_paused = true)]
async fn clients_share_a_quota_across_the_part_that_its_entity_omits() {
    let others = [Client { client_id: "other", ..ALICE }, Client { user: "bob", ..ALICE }];
    for (entity, shared) in [("user", [true, false]), ("client-id", [false, true]), ("client-id,user", [false; 2])] {
        let quotas = with_quota(entity, Produce, 100.0);
        assert_eq!(quotas.charge(Produce, ALICE, 300.0), 2 * SECOND);
        assert_eq!(others.map(|other| !quotas.charge(Produce, other, 1.0).is_zero()), shared, "{entity}");
    }
}

#[tokio::test(start_paused = true)]
async fn connections_that_wait_as_instructed_get_the_rate_in_equal_parts() {
    let quotas = with_quota("user", Produce, 1000.0);
    quotas.charge(Produce, ALICE, 1.0);
    // Idle time saves up one burst at most.
    sleep(3600 * SECOND).await;
    let start = Instant::now();
    let connections = (0..4).map(|_| async {
        let mut sent = 0;
        while start.elapsed() < 100 * SECOND {
            sent += 300;
            sleep(quotas.charge(Produce, ALICE, 300.0)).await;
        }
        sent
    });
    let sent = join_all(connections).await;
    assert!(sent.iter().all(|bytes| (25_000..26_500).contains(bytes)), "{sent:?}");
}

#[tokio::test(start_paused = true)]
async fn debt_survives_a_reconnect_and_other_changes_but_not_a_change_of_its_quota() {
    let quotas = with_quota("user", Produce, 100.0);
    quotas.charge(Produce, ALICE, 600.0);
    set(&quotas, "user=bob", Produce, Some(1.0));
    let reconnected = QuotaCache::default().get(&quotas, ALICE).unwrap();
    assert_eq!([(); 2].map(|()| reconnected.inherited_debt(Produce)), [5 * SECOND, Duration::ZERO]);
    set(&quotas, "user", Produce, Some(101.0));
    assert_eq!(quotas.charge(Produce, ALICE, 1.0), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn waits_are_bounded_for_any_rate() {
    for (kind, longest) in [(Mutation, 60 * SECOND), (Request, SECOND)] {
        let bucket = with_quota("user", kind, f64::MIN_POSITIVE).client_bucket(kind, ALICE).unwrap();
        assert_eq!([bucket.charge(1e9), bucket.charge(1e9)], [longest; 2]);
        bucket.refund(1e9);
        assert_eq!(bucket.debt(), Duration::ZERO);
        assert_eq!(with_quota("user", kind, f64::MAX).charge(kind, ALICE, 1e9), Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn invented_client_ids_share_a_bucket_once_the_table_is_full() {
    let quotas = with_quota("client-id,user", Produce, 100.0);
    let charge = |user, id: usize| quotas.charge(Produce, Client { user, client_id: &id.to_string() }, 100.0);
    assert!((0..=BUCKETS_MAX).all(|id| charge("alice", id).is_zero()));
    assert_eq!(charge("alice", BUCKETS_MAX + 1), SECOND);
    assert_eq!(charge("bob", 0), Duration::ZERO, "another user is not affected");
    sleep(10 * SECOND).await;
    assert!((2..5).all(|id| charge("alice", BUCKETS_MAX + id).is_zero()), "idle buckets expire");
}

#[tokio::test(start_paused = true)]
async fn connections_above_the_rate_are_delayed_and_then_closed() {
    let quotas = with_quota("ip", Connection, 2.0);
    set(&quotas, "ip=127.0.0.3", Connection, Some(4.0));
    for (address, admitted) in [("127.0.0.1", 4), ("127.0.0.1", 2), ("127.0.0.2", 4), ("::ffff:127.0.0.3", 8)] {
        let start = Instant::now();
        let results = join_all((0..20).map(|_| quotas.admit_connection(address.parse().unwrap()))).await;
        assert_eq!(results.into_iter().filter(|is_admitted| *is_admitted).count(), admitted, "{address}");
        assert_eq!(start.elapsed(), SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn the_window_settings_set_the_bursts() {
    let settings = crate::config::Settings::of(&[
        ("quota.window.size.seconds", "3"),
        ("controller.quota.window.num", "5"),
        ("controller.quota.window.size.seconds", "2"),
    ]);
    let quotas = Quotas::from_settings(&settings).unwrap();
    for (kind, burst) in [(Fetch, 30.0), (Mutation, 100.0)] {
        set(&quotas, "user", kind, Some(10.0));
        assert_eq!([burst, 10.0].map(|amount| quotas.charge(kind, ALICE, amount)), [Duration::ZERO, SECOND]);
    }
}
