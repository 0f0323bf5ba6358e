import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.admin.ListGroupsOptions;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidRegularExpression;

/** Groups of the consumer protocol (KIP-848). Each partition has one owner, and each record is read once. */
final class ConsumerGroups {
    private static final int PARTITIONS = 6;

    private interface Scenario {
        void run(Group group) throws Exception;
    }

    /** Runs only these checks. */
    public static void main(String[] args) {
        Checks.connect("java");
        checkAll();
        System.exit(0);
    }

    static void checkAll() {
        List<Thread> running = List.of(
            check("consumer-rebalance", ConsumerGroups::rebalance),
            check("consumer-regex", ConsumerGroups::regex),
            check("consumer-static", ConsumerGroups::staticMember),
            check("consumer-migration", group -> migration(group, CooperativeStickyAssignor.class)),
            check("consumer-migration-eager", group -> migration(group, RangeAssignor.class)));
        try {
            for (Thread thread : running) thread.join();
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    private static Thread check(String name, Scenario scenario) {
        Thread thread = new Thread(() -> Checks.check(name, () -> {
            Group group = new Group("java-" + name);
            try {
                group.addTopic();
                scenario.run(group);
                // Before closing: a classic member that closes in a rebalance reports a loss.
                group.expectNoFaults();
            } finally {
                for (Member member : group.members) member.leave();
            }
        }));
        thread.start();
        return thread;
    }

    private static void rebalance(Group group) throws Exception {
        Member first = group.joinConsumer();
        group.joinConsumer();
        group.settle(GroupType.CONSUMER);
        int revoked = group.revoked.size();
        group.joinConsumer();
        group.produce();
        group.settle(GroupType.CONSUMER);
        Checks.expect(group.revoked.size() - revoked == 2, "a third member must move 2 partitions: " + group.revoked);
        var listed = Checks.admin.listGroups(new ListGroupsOptions().withTypes(Set.of(GroupType.CONSUMER))).all().get();
        Checks.expect(listed.stream().anyMatch(entry -> entry.groupId().equals(group.id)), "listed: " + listed);
        first.leave();
        group.settle(GroupType.CONSUMER);
    }

    private static void regex(Group group) throws Exception {
        group.pattern = new SubscriptionPattern(group.id + "-\\d");
        Checks.create(group.id + "-10", 1, 3, Map.of());
        group.joinConsumer("group.remote.assignor", "range");
        group.settle(GroupType.CONSUMER);
        group.addTopic();
        String assignor = group.settle(GroupType.CONSUMER).partitionAssignor();
        Checks.expect(assignor.equals("range"), "assignor " + assignor);
        Checks.check("consumer-invalid-regex", () -> {
            try (var consumer = Checks.consumer("group.id", group.id, "group.protocol", "consumer")) {
                consumer.subscribe(new SubscriptionPattern("("));
                Checks.waitFor(30, "an error", () -> !consumer.poll(Duration.ofMillis(100)).isEmpty());
                Checks.expect(false, "an invalid pattern matched a topic");
            } catch (InvalidRegularExpression e) {
                Checks.expect(e.getMessage().contains("not a valid regular expression"), e.getMessage());
            }
        });
    }

    private static void staticMember(Group group) throws Exception {
        Member first = group.joinConsumer("group.instance.id", "one");
        group.joinConsumer();
        var before = group.settle(GroupType.CONSUMER).groupEpoch();
        first.leave();
        group.joinConsumer("group.instance.id", "one");
        var after = group.settle(GroupType.CONSUMER).groupEpoch();
        Checks.expect(before.isPresent() && before.equals(after), "group epoch " + before + ", then " + after);
    }

    /** Replaces two classic members one at a time, then replaces them back. */
    private static void migration(Group group, Class<?> assignor) throws Exception {
        Object[] classic = {"partition.assignment.strategy", assignor.getName(), "heartbeat.interval.ms", 200};
        group.join("classic", classic);
        group.join("classic", classic);
        group.settle(GroupType.CLASSIC);
        for (int step = 0; step < 4; step++) {
            group.members.get(0).leave();
            if (step < 2) group.joinConsumer();
            else group.join("classic", classic);
            group.settle(step < 3 ? GroupType.CONSUMER : GroupType.CLASSIC);
        }
    }

    private static final class Group {
        final String id;
        final List<String> topics = new CopyOnWriteArrayList<>();
        final List<Member> members = new CopyOnWriteArrayList<>();
        final Map<TopicPartition, Member> owners = new ConcurrentHashMap<>();
        final Set<String> committed = ConcurrentHashMap.newKeySet();
        final Queue<TopicPartition> revoked = new ConcurrentLinkedQueue<>();
        final Queue<String> faults = new ConcurrentLinkedQueue<>();
        SubscriptionPattern pattern;
        int produced;

        Group(String id) {
            this.id = id;
        }

        void addTopic() throws Exception {
            String topic = id + "-" + topics.size();
            Checks.create(topic, PARTITIONS, 3, Map.of());
            Checks.waitFor(30, topic + " in sync", () -> Checks.inSync(topic, PARTITIONS));
            topics.add(topic);
        }

        Member joinConsumer(Object... config) {
            return join("consumer", config);
        }

        Member join(String protocol, Object... more) {
            List<Object> config = new ArrayList<>(List.of(more));
            Collections.addAll(config, "group.id", id, "group.protocol", protocol, "fetch.max.wait.ms", 100);
            Member member = new Member(this, config.toArray());
            members.add(member);
            member.start();
            return member;
        }

        void produce() {
            try (var producer = Checks.producer()) {
                for (String topic : topics) {
                    for (int partition = 0; partition < PARTITIONS; partition++, produced++) {
                        producer.send(new ProducerRecord<>(topic, partition, null, new byte[1]));
                    }
                }
            }
        }

        /** Waits for equal shares in a stable group of this type, then passes a record through each partition. */
        ConsumerGroupDescription settle(GroupType type) throws Exception {
            int share = topics.size() * PARTITIONS / members.size();
            Checks.waitFor(60, "a stable " + type + " group of " + members.size(), () -> {
                expectNoFaults();
                if (members.stream().anyMatch(member -> Collections.frequency(owners.values(), member) != share)) {
                    return false;
                }
                ConsumerGroupDescription described = describe();
                return described.type() == type && Release.isStable(described);
            });
            produce();
            Checks.waitFor(60, produced + " records", () -> !faults.isEmpty() || committed.size() == produced);
            return describe();
        }

        ConsumerGroupDescription describe() throws Exception {
            return Checks.admin.describeConsumerGroups(Set.of(id)).all().get().get(id);
        }

        void expectNoFaults() throws Exception {
            Checks.expect(faults.isEmpty(), faults.toString());
        }
    }

    private static final class Member extends Thread implements ConsumerRebalanceListener {
        private final Group group;
        private final Object[] config;
        private volatile boolean leaving;

        Member(Group group, Object[] config) {
            this.group = group;
            this.config = config;
        }

        @Override
        public void run() {
            try (var consumer = Checks.consumer(config)) {
                if (group.pattern == null) consumer.subscribe(group.topics, this);
                else consumer.subscribe(group.pattern, this);
                while (!leaving) {
                    var records = consumer.poll(Duration.ofMillis(100));
                    if (!records.isEmpty()) consumer.commitSync(records.nextOffsets());
                    for (var record : records) {
                        String position = record.topic() + "/" + record.partition() + "@" + record.offset();
                        if (!group.committed.add(position)) group.faults.add(position + " was read twice");
                    }
                }
            } catch (RuntimeException e) {
                group.faults.add(e.toString());
            }
        }

        void leave() throws InterruptedException {
            leaving = true;
            join();
            group.members.remove(this);
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            for (TopicPartition partition : partitions) {
                if (group.owners.put(partition, this) != null) group.faults.add(partition + " has two owners");
            }
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            group.revoked.addAll(partitions);
            partitions.forEach(group.owners::remove);
        }

        @Override
        public void onPartitionsLost(Collection<TopicPartition> partitions) {
            group.faults.add("lost " + partitions);
        }
    }
}
