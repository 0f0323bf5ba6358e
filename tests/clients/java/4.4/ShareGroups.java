import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListGroupsOptions;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.admin.ShareGroupDescription;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.protocol.Errors;

/** The admin client's calls for share groups. */
final class ShareGroups {
    /** The group, its topic, and its member's client id. */
    private static final String NAME = "java-share-admin";
    private static final TopicPartition PARTITION = new TopicPartition(NAME, 0);
    private static final int RECORDS = 10;

    private final Admin admin;

    ShareGroups(Admin admin) {
        this.admin = admin;
    }

    void check() throws Exception {
        Checks.create(NAME, 1, 3, Map.of());
        try (var producer = Checks.producer()) {
            for (int i = 0; i < RECORDS; i++) producer.send(new ProducerRecord<>(NAME, new byte[1]));
        }
        reset(2).get(); // Creates the group.
        try (var consumer = member()) {
            consumeFrom(consumer, 2);
            expectOffsets("start 9, lag 1");
            checkActiveGroup();
        }
        awaitEmpty();
        reset(5).get();
        expectOffsets("start 5, lag 5");
        try (var consumer = member()) {
            consumeFrom(consumer, 5);
        }
        awaitEmpty();
        admin.deleteShareGroupOffsets(NAME, Set.of(NAME)).all().get();
        expectOffsets("none");
        admin.deleteShareGroups(List.of(NAME)).all().get();
        Checks.expect(!isListed(ListGroupsOptions.forShareGroups()), "the deleted group is listed");
        expectError(Errors.GROUP_ID_NOT_FOUND, admin.describeShareGroups(List.of(NAME)).all());
    }

    private void checkActiveGroup() throws Exception {
        var group = describe();
        Checks.expect(group.groupState() == GroupState.STABLE && group.members().size() == 1, group.toString());
        var member = group.members().iterator().next();
        Checks.expect(member.clientId().equals(NAME) && member.assignment().topicPartitions().equals(Set.of(PARTITION)),
            member.toString());
        Checks.expect(isListed(ListGroupsOptions.forShareGroups()), "not listed as a share group");
        Checks.expect(!isListed(ListGroupsOptions.forConsumerGroups()), "listed as a consumer group");
        expectError(Errors.NON_EMPTY_GROUP, reset(0));
        expectError(Errors.NON_EMPTY_GROUP, admin.deleteShareGroupOffsets(NAME, Set.of(NAME)).all());
        expectError(Errors.NON_EMPTY_GROUP, admin.deleteShareGroups(List.of(NAME)).all());
        expectError(Errors.GROUP_ID_NOT_FOUND, admin.describeConsumerGroups(List.of(NAME)).all());
    }

    private static KafkaShareConsumer<String, String> member() {
        return ShareProgram.subscribe(NAME, NAME, Map.of("client.id", NAME, "share.acknowledgement.mode", "explicit"));
    }

    /** Expects the first delivery of each record from {@code start} on. Releases the last one. */
    private static void consumeFrom(KafkaShareConsumer<String, String> consumer, int start) throws Exception {
        List<Long> offsets = new ArrayList<>();
        Checks.waitFor(60, "the records from offset " + start, () -> {
            for (var record : consumer.poll(ShareProgram.POLL)) {
                Checks.expect(record.offset() == start + offsets.size() && record.deliveryCount().orElseThrow() == 1,
                    "after " + offsets + ": " + record);
                offsets.add(record.offset());
                boolean isLast = record.offset() == RECORDS - 1;
                consumer.acknowledge(record, isLast ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
            }
            return start + offsets.size() == RECORDS;
        });
        ShareProgram.commit(consumer);
    }

    private Future<Void> reset(long offset) {
        return admin.alterShareGroupOffsets(NAME, Map.of(PARTITION, offset)).all();
    }

    private ShareGroupDescription describe() throws Exception {
        return admin.describeShareGroups(List.of(NAME)).all().get().get(NAME);
    }

    private boolean isListed(ListGroupsOptions options) throws Exception {
        return admin.listGroups(options).all().get().stream().anyMatch(group -> group.groupId().equals(NAME));
    }

    private void awaitEmpty() throws Exception {
        Checks.waitFor(30, "an empty group", () -> describe().groupState() == GroupState.EMPTY);
    }

    private void expectOffsets(String expected) throws Exception {
        var offsets = admin.listShareGroupOffsets(Map.of(NAME, new ListShareGroupOffsetsSpec()));
        var info = offsets.partitionsToOffsetInfo(NAME).get().get(PARTITION);
        String found = info == null ? "none" : "start " + info.startOffset() + ", lag " + info.lag().orElse(null);
        Checks.expect(found.equals(expected), "offsets: " + found + ", expected " + expected);
    }

    private static void expectError(Errors expected, Future<?> result) throws Exception {
        Errors found = Errors.NONE;
        try {
            result.get();
        } catch (ExecutionException e) {
            found = Errors.forException(e.getCause());
        }
        Checks.expect(found == expected, found + ", expected " + expected);
    }
}
