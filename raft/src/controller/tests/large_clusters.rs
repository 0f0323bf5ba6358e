//! Tests the replica index and the bounds on entries that keep decisions small in large clusters.

use super::*;

fn assert_index_matches_a_scan(image: &MetadataImage) {
    for brokers in [list(&[1]), list(&[4]), list(&[4, 2, 4]), list(&[9])] {
        let indexed = image.topics.hosted_by(&brokers).into_iter().map(|(topic, number, p)| (topic.id, number, p));
        let scanned = image.topics.partitions().filter(|(_, p)| p.replicas.iter().any(|r| brokers.contains(r)));
        assert!(indexed.eq(scanned.map(|(id, p)| (id.topic_id, id.partition, p.as_ref()))), "{brokers:?}");
    }
}

#[test]
fn the_replica_index_follows_reassignments_and_leaves_older_images_intact() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create(named("small", 3, 2)).expect("created");
    let topic_id = cluster.create(named("large", 40, 2)).expect("created").id;
    let id = TopicIdPartition { topic_id, partition: 7 };
    let before = cluster.image.clone();
    cluster.start(4);
    cluster.fence(2);
    assert_index_matches_a_scan(&cluster.image);
    cluster.move_to(id, Some(&[4, 1])).expect("begun");
    assert_index_matches_a_scan(&cluster.image);
    cluster.move_to(id, None).expect("cancelled");
    assert_index_matches_a_scan(&cluster.image);
    assert_index_matches_a_scan(&before);
}

#[test]
fn sessions_that_expire_together_are_fenced_in_entries_of_bounded_size() {
    let mut cluster = Cluster::with_brokers(12);
    cluster.create(named("t", 2_000, 12)).expect("created");
    let fenced = [(); 5].map(|()| {
        cluster.now += Duration::from_secs(1);
        cluster.request(ControllerRequest::ExpireSessions).expect("checked");
        cluster.image.cluster.brokers().filter(|broker| broker.fenced).count()
    });
    assert_eq!(fenced, [0, 0, 0, 10, 12]);
}
