import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;

/** What the newest client says otherwise than the old one, and can do besides. */
final class Release {
    static final List<String> ASSIGNORS = List.of("RangeAssignor", "RoundRobinAssignor", "StickyAssignor", "CooperativeStickyAssignor");

    static void sendOffsets(
        Producer<?, ?> producer, Map<TopicPartition, OffsetAndMetadata> offsets, Consumer<?, ?> consumer, String group
    ) {
        producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
    }

    static TopicDescription describe(AdminClient admin, String topic) throws Exception {
        return admin.describeTopics(Set.of(topic)).allTopicNames().get().get(topic);
    }

    static Set<String> groups(AdminClient admin) throws Exception {
        return admin.listGroups().all().get().stream().map(g -> g.groupId()).collect(Collectors.toSet());
    }

    static boolean isStable(ConsumerGroupDescription group) {
        return group.groupState() == GroupState.STABLE;
    }

    /** Of a partition with 50 records, of which number 20 has the latest time. */
    static void checkOffsets(AdminClient admin, TopicPartition partition) throws Exception {
        Map<OffsetSpec, Long> specs = Map.of(OffsetSpec.earliest(), 0L, OffsetSpec.latest(), 50L, OffsetSpec.maxTimestamp(), 20L);
        for (var spec : specs.entrySet()) {
            long found = admin.listOffsets(Map.of(partition, spec.getKey())).partitionResult(partition).get().offset();
            Checks.expect(found == spec.getValue(), spec.getKey().getClass().getSimpleName() + ": " + found + ", expected " + spec.getValue());
        }
    }

    static void checkMore(AdminClient admin, String client) {
        Checks.check("static-member", () -> checkStaticMember(client));
        ConsumerGroups.checkAll();
        Changes.check(admin);
        Quorum.check(admin);
        Checks.check("share-admin", new ShareGroups(admin)::check);
    }

    /** A static member that comes back within its session finds its partitions again, without a rebalance. */
    private static void checkStaticMember(String client) throws Exception {
        Object[] config = {"group.id", client + "-static", "group.instance.id", "one", "session.timeout.ms", 20_000};
        List<Integer> generations = new ArrayList<>();
        for (int round = 0; round < 2; round++) {
            try (var consumer = Checks.consumer(config)) {
                consumer.subscribe(Set.of(client + "-group"));
                Checks.waitFor(40, "assignment", () -> !consumer.poll(Duration.ofMillis(100)).isEmpty() && consumer.assignment().size() == 6);
                generations.add(consumer.groupMetadata().generationId());
            }
        }
        Checks.expect(generations.get(0).equals(generations.get(1)), "generations " + generations);
    }
}
