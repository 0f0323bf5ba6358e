import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.Config;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.common.ConsumerGroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;

/** The oldest client that Kafka 4 still speaks to (KIP-896). */
final class Release {
    static final List<String> ASSIGNORS = List.of("RangeAssignor", "RoundRobinAssignor", "StickyAssignor");

    static void sendOffsets(
        Producer<?, ?> producer, Map<TopicPartition, OffsetAndMetadata> offsets, Consumer<?, ?> consumer, String group
    ) {
        producer.sendOffsetsToTransaction(offsets, group);
    }

    static TopicDescription describe(AdminClient admin, String topic) throws Exception {
        return admin.describeTopics(Set.of(topic)).all().get().get(topic);
    }

    static Set<String> groups(AdminClient admin) throws Exception {
        return admin.listConsumerGroups().all().get().stream().map(g -> g.groupId()).collect(Collectors.toSet());
    }

    static boolean isStable(ConsumerGroupDescription group) {
        return group.state() == ConsumerGroupState.STABLE;
    }

    static void checkOffsets(AdminClient admin, TopicPartition partition) {}

    static void checkMore(AdminClient admin, String client) {
        Checks.check("alter-configs", () -> checkConfigs(admin, new ConfigResource(ConfigResource.Type.TOPIC, client + "-times")));
        String grown = client + "-grow";
        Checks.check("grow", () -> Checks.checkGrow(grown, () -> {}));
        Checks.check("delete-records", () -> Checks.checkDeleteRecords(new TopicPartition(grown, 4)));
        Checks.checkImpossibleChanges(grown);
    }

    /** A topic gets the configs that it shall have, and loses the others. */
    private static void checkConfigs(AdminClient admin, ConfigResource topic) throws Exception {
        for (String name : List.of("retention.bytes", "retention.ms")) {
            admin.alterConfigs(Map.of(topic, new Config(Set.of(new ConfigEntry(name, "123456789"))))).all().get();
            // A broker that has not heard of the change yet answers with what was before.
            Checks.waitFor(10, "no own config but " + name, () -> {
                Set<String> own = admin.describeConfigs(Set.of(topic)).all().get().get(topic).entries().stream()
                    .filter(c -> c.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG).map(c -> c.name() + "=" + c.value()).collect(Collectors.toSet());
                return own.equals(Set.of(name + "=123456789"));
            });
        }
    }
}
