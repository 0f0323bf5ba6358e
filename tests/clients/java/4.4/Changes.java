import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.common.TopicPartition;

/** Topics, records and offsets as an operator changes them. */
final class Changes {
    private static AdminClient admin;

    static void check(AdminClient client) {
        admin = client;
        Checks.check("grow", Changes::checkGrow);
        Checks.check("delete-records", Changes::checkDeleteRecords);
        Checks.checkImpossibleChanges("java-grow");
    }

    /** What the group of the grown topic has committed goes, once it does not read any more. */
    private static void checkGrow() throws Exception {
        TopicPartition first = new TopicPartition("java-grow", 0), last = new TopicPartition("java-grow", 4);
        Checks.checkGrow("java-grow", () -> Checks.checkError("offsets-in-use", "GroupSubscribedToTopicException",
            () -> admin.deleteConsumerGroupOffsets("java-grow", Set.of(last)).partitionResult(last).get()));
        admin.deleteConsumerGroupOffsets("java-grow", Set.of(last)).all().get();
        var left = admin.listConsumerGroupOffsets("java-grow").partitionsToOffsetAndMetadata().get();
        Checks.expect(left.keySet().equals(Set.of(first)), "offsets left: " + left);
    }

    /** Producers, sizes and the earliest offset of java-grow-4, which has 100 records of one producer, as they are deleted. */
    private static void checkDeleteRecords() throws Exception {
        TopicPartition partition = new TopicPartition("java-grow", 4);
        var producers = admin.describeProducers(Set.of(partition)).partitionResult(partition).get().activeProducers();
        Checks.expect(producers.size() == 1, "producers " + producers);
        var one = producers.get(0);
        Checks.expect(one.lastSequence() == 99 && one.lastTimestamp() > 0 && one.currentTransactionStartOffset().isEmpty(), "producer " + one);
        Checks.expect(sizes(partition).stream().allMatch(size -> size > 100_000 && size < 130_000), "100 kB on three nodes: " + sizes(partition));
        Checks.checkDeleteRecords(partition);
        // An entry of the index for every 64 KiB says how much is below an offset.
        Checks.expect(sizes(partition).stream().allMatch(size -> size > 10_000 && size < 90_000), "what is left on three nodes: " + sizes(partition));
        Checks.expect(earliest(partition) == 90, "earliest " + earliest(partition));
        admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(-1))).all().get();
        Checks.expect(earliest(partition) == 100 && sizes(partition).equals(List.of(0L, 0L, 0L)), "left " + earliest(partition) + ", " + sizes(partition));
    }

    private static long earliest(TopicPartition partition) throws Exception {
        return admin.listOffsets(Map.of(partition, OffsetSpec.earliest())).partitionResult(partition).get().offset();
    }

    /** How large a partition is on each node, as it says. */
    private static List<Long> sizes(TopicPartition partition) throws Exception {
        List<Long> sizes = new ArrayList<>();
        for (var dirs : admin.describeLogDirs(List.of(1, 2, 3)).allDescriptions().get().values()) {
            for (var dir : dirs.values()) {
                Checks.expect(dir.error() == null && dir.usableBytes().getAsLong() < dir.totalBytes().getAsLong(), "directory " + dir);
                if (dir.replicaInfos().containsKey(partition)) sizes.add(dir.replicaInfos().get(partition).size());
            }
        }
        return sizes;
    }
}
