import java.io.FileInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.Phaser;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.CreatePartitionsOptions;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.internals.RecordHeader;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The Java client, a new and an old one: what differs between them is in Release, in a folder for each. Started by ../run with the client's name:
 * BOOTSTRAP, KILL_NODE and START_NODE are set. Prints "ok CHECK" or "not ok CHECK: why"; any other line is a remark. Exit status 0: every
 * check was run.
 */
public final class Checks {
    private static final String BOOTSTRAP = System.getenv("BOOTSTRAP");
    private static final String[] CODECS = {"none", "gzip", "snappy", "lz4", "zstd"};
    private static final byte[] ALPHABET = bytes("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/");
    private static final int MAX_MESSAGE_BYTES = 1_048_588; // a topic's default
    private static final int BATCH_OVERHEAD = 72; // of a batch with one record of about that size, without a key
    private static String client;
    static AdminClient admin;

    interface Check {
        void run() throws Exception;
    }

    interface Condition {
        boolean holds() throws Exception;
    }

    static final class Failure extends Exception {
        private static final long serialVersionUID = 1;

        Failure(String why) {
            super(why);
        }
    }

    static void check(String name, Check check) {
        try {
            check.run();
            System.out.println("ok " + name);
        } catch (Throwable e) { // a check reports whatever went wrong, and the next one runs
            Throwable why = e instanceof ExecutionException && e.getCause() != null ? e.getCause() : e;
            System.out.println("not ok " + name + ": " + cut(why.toString().replace('\n', ' '), 600));
        }
    }

    static void expect(boolean condition, String why) throws Failure {
        if (!condition) throw new Failure(why);
    }

    static void waitFor(int seconds, String what, Condition condition) throws Exception {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(seconds);
        while (!condition.holds()) {
            expect(System.nanoTime() < end, what + ": not within " + seconds + " s");
            Thread.sleep(100);
        }
    }

    private static String cut(String text, int length) {
        return text.length() <= length ? text : text.substring(0, length);
    }

    private static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    private static String show(byte[] data) {
        return data == null ? "null" : '"' + cut(new String(data, StandardCharsets.UTF_8), 40) + "\"/" + data.length;
    }

    // The records that every client writes (../README.md).

    static byte[] noise(int seed, int size) {
        byte[] out = new byte[size];
        int state = seed;
        for (int i = 0; i < size; i++) {
            state = (75 * state + 74) % 65537;
            out[i] = ALPHABET[state % 64];
        }
        return out;
    }

    private static List<ProducerRecord<byte[], byte[]>> records(String topic, int c) {
        String codec = CODECS[c];
        List<List<Header>> headers = List.of(
            List.of(),
            List.of(new RecordHeader("codec", bytes(codec)), new RecordHeader("empty", new byte[0])),
            List.of(new RecordHeader("dup", bytes("1")), new RecordHeader("dup", bytes("2")), new RecordHeader("null", (byte[]) null)));
        List<ProducerRecord<byte[], byte[]>> out = new ArrayList<>();
        for (int b = 0; b < 12; b++) {
            for (int j = 0; j < (b == 10 ? 3 : 20); j++) {
                int i = 20 * b + j;
                byte[] key = b % 4 == 0 ? null : b % 4 == 1 ? new byte[0] : bytes("key-" + i);
                byte[] value = switch (b) {
                    case 6 -> null;
                    case 7 -> new byte[0];
                    case 8, 9 -> noise(1000 * c + i + 1, 3000);
                    case 10 -> noise(1000 * c + i + 1, 900_000);
                    default -> bytes(codec + "-" + i);
                };
                out.add(new ProducerRecord<>(topic, 3 * c + b % 3, key, value, headers.get(b % 3)));
            }
        }
        return out;
    }

    static KafkaProducer<byte[], byte[]> producer(Object... config) {
        return new KafkaProducer<>(properties(config), new ByteArraySerializer(), new ByteArraySerializer());
    }

    static KafkaConsumer<byte[], byte[]> consumer(Object... config) {
        Properties p = properties(config);
        p.putIfAbsent("auto.offset.reset", "earliest");
        p.put("enable.auto.commit", false);
        return new KafkaConsumer<>(p, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    /** Includes the login in the file CLIENT_PROPERTIES, if that is set. */
    static Properties properties(Object... config) {
        Properties p = new Properties();
        String login = System.getenv("CLIENT_PROPERTIES");
        if (login != null) {
            try (var file = new FileInputStream(login)) {
                p.load(file);
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }
        p.put("bootstrap.servers", BOOTSTRAP);
        for (int i = 0; i < config.length; i += 2) p.put(config[i], config[i + 1]);
        return p;
    }

    /** Every record of these partitions, from the earliest to the end as it is now. */
    private static Map<Integer, List<ConsumerRecord<byte[], byte[]>>> readAll(String topic, int first, int count) throws Failure {
        try (var consumer = consumer()) {
            List<TopicPartition> partitions = IntStream.range(first, first + count).mapToObj(p -> new TopicPartition(topic, p)).toList();
            Map<Integer, List<ConsumerRecord<byte[], byte[]>>> got = new TreeMap<>();
            partitions.forEach(p -> got.put(p.partition(), new ArrayList<>()));
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(60);
            while (partitions.stream().anyMatch(p -> consumer.position(p) < ends.get(p))) {
                expect(System.nanoTime() < deadline, "reading stops before the ends " + ends);
                for (var r : consumer.poll(Duration.ofMillis(500))) got.get(r.partition()).add(r);
            }
            return got;
        }
    }

    private static void compare(String topic, int c) throws Failure {
        Map<Integer, List<ProducerRecord<byte[], byte[]>>> expected =
            records(topic, c).stream().collect(Collectors.groupingBy(ProducerRecord::partition));
        for (var entry : readAll(topic, 3 * c, 3).entrySet()) {
            var want = expected.get(entry.getKey());
            var got = entry.getValue();
            expect(got.size() == want.size(), "partition " + entry.getKey() + ": " + got.size() + " records, expected " + want.size());
            for (int n = 0; n < got.size(); n++) {
                ConsumerRecord<byte[], byte[]> a = got.get(n);
                ProducerRecord<byte[], byte[]> b = want.get(n);
                boolean same = Arrays.equals(a.key(), b.key()) && Arrays.equals(a.value(), b.value())
                    && Arrays.equals(a.headers().toArray(), b.headers().toArray()) && a.offset() == n;
                expect(same, "partition " + a.partition() + ", offset " + a.offset() + " of " + n + ": " + show(a.key()) + " " + show(a.value()) + " "
                    + a.headers() + ", expected " + show(b.key()) + " " + show(b.value()) + " " + b.headers());
            }
        }
    }

    static boolean inSync(String topic, int partitions) throws Exception {
        try {
            var found = Release.describe(admin, topic).partitions();
            return found.size() == partitions
                && found.stream().allMatch(p -> p.leader() != null && p.leader().id() > 0 && p.replicas().size() == 3 && p.isr().size() == 3);
        } catch (ExecutionException e) {
            return false;
        }
    }

    static void create(String topic, int partitions, int factor, Map<String, String> config) throws Exception {
        admin.createTopics(Set.of(new NewTopic(topic, partitions, (short) factor).configs(config))).all().get();
    }

    private static void checkCreate() throws Exception {
        for (var t : Map.of("records-" + client, 15, client + "-group", 6, client + "-kill", 3, client + "-times", 1).entrySet()) {
            create(t.getKey(), t.getValue(), 3, Map.of("min.insync.replicas", "2"));
            waitFor(30, t.getKey() + " in sync", () -> inSync(t.getKey(), t.getValue()));
        }
    }

    private static void checkCluster() throws Exception {
        var cluster = admin.describeCluster();
        Set<Integer> nodes = cluster.nodes().get().stream().map(n -> n.id()).collect(Collectors.toCollection(TreeSet::new));
        expect(nodes.equals(Set.of(1, 2, 3)), "nodes " + nodes);
        expect(nodes.contains(cluster.controller().get().id()), "controller " + cluster.controller().get());
        expect(!cluster.clusterId().get().isEmpty(), "no cluster id");
    }

    private static void checkCodec(int c) throws Exception {
        try (var producer = producer("acks", "all", "compression.type", CODECS[c])) {
            List<Future<RecordMetadata>> sent = new ArrayList<>();
            for (var record : records("records-" + client, c)) sent.add(producer.send(record));
            for (var s : sent) s.get();
        }
        compare("records-" + client, c);
    }

    private static void checkOthers() throws Exception {
        for (String topic : new TreeSet<>(admin.listTopics().names().get())) {
            if (!topic.startsWith("records-") || topic.equals("records-" + client)) continue;
            check("reads-" + topic, () -> {
                for (int c = 0; c < CODECS.length; c++) compare(topic, c);
            });
        }
    }

    private static void checkTimes() throws Exception {
        long begin = System.currentTimeMillis() - 3_600_000;
        TopicPartition partition = new TopicPartition(client + "-times", 0);
        try (var producer = producer("acks", "all"); var consumer = consumer()) {
            for (int i = 0; i < 50; i++) { // one is ahead of its time: the latest, but not the last
                producer.send(new ProducerRecord<>(client + "-times", 0, begin + (i == 20 ? 100_000 : 1000 * i), null, bytes("t")));
            }
            producer.flush();
            long[][] cases = {{-5000, 0}, {0, 0}, {500, 1}, {19_000, 19}, {19_001, 20}, {60_000, 20}, {100_001, -1}};
            for (long[] c : cases) {
                var found = consumer.offsetsForTimes(Map.of(partition, begin + c[0])).get(partition);
                expect((found == null ? -1 : found.offset()) == c[1], "time " + c[0] + ": " + found + ", expected " + c[1]);
            }
        }
        Release.checkOffsets(admin, partition);
    }

    private static void checkSeekAndPause() throws Exception {
        TopicPartition partition = new TopicPartition(client + "-times", 0);
        Map<Integer, List<Long>> seen = new TreeMap<>();
        try (var consumer = consumer("max.poll.records", 1)) {
            consumer.assign(Set.of(partition));
            consumer.seek(partition, 40);
            read(consumer, seen, 3);
            consumer.pause(Set.of(partition));
            for (int i = 0; i < 3; i++) expect(consumer.poll(Duration.ofMillis(100)).isEmpty(), "it reads although it pauses");
            consumer.resume(Set.of(partition));
            read(consumer, seen, 5);
            consumer.seek(partition, 7);
            read(consumer, seen, 7);
        }
        expect(seen.get(0).equals(List.of(40L, 41L, 42L, 43L, 44L, 7L, 8L)), "offsets " + seen);
    }

    /** A subscription by pattern reads what is there, and a topic that comes to be because somebody writes to it. */
    private static void checkPattern() throws Exception {
        Set<String> seen = new TreeSet<>();
        try (var consumer = consumer("group.id", client + "-pattern", "metadata.max.age.ms", 500)) {
            consumer.subscribe(Pattern.compile(client + "-(times|auto)"));
            for (String topic : List.of(client + "-times", client + "-auto")) {
                if (topic.endsWith("auto")) check("auto-create", () -> send(topic, bytes("first")));
                waitFor(40, "a record of " + topic, () -> {
                    consumer.poll(Duration.ofMillis(100)).forEach(r -> seen.add(r.topic()));
                    return seen.contains(topic);
                });
            }
        }
    }

    /** Records 0, 1, 2 ... at about 200 a second, spread over six partitions, until it is stopped. */
    private static final class Feed extends Thread {
        private final AtomicBoolean stopping = new AtomicBoolean();
        private final Collection<String> errors = new ConcurrentLinkedQueue<>();
        private int sent;

        @Override
        public void run() {
            try (var producer = producer("acks", "all", "linger.ms", 5)) {
                for (; !stopping.get(); sent++) {
                    producer.send(new ProducerRecord<>(client + "-group", sent % 6, null, bytes("" + sent)), (m, e) -> {
                        if (e != null) errors.add(e.toString());
                    });
                    sleep(5);
                }
            } catch (InterruptedException e) {
                errors.add(e.toString());
            }
        }

        int stopped() throws InterruptedException {
            stopping.set(true);
            join();
            return sent;
        }
    }

    /** What one group owns and has handled, seen by all its members. */
    private static final class Group {
        final String id;
        final String assignor;
        final Map<Integer, String> owners = new ConcurrentHashMap<>();
        final Map<Integer, Integer> handled = new ConcurrentHashMap<>();
        final Collection<String> faults = new ConcurrentLinkedQueue<>();

        Group(String assignor) {
            this.id = client + "-" + assignor;
            this.assignor = assignor;
        }

        Condition sharedBy(Member... members) {
            Set<String> names = Arrays.stream(members).map(Thread::getName).collect(Collectors.toSet());
            return () -> owners.size() == 6 && Set.copyOf(owners.values()).equals(names);
        }
    }

    /** A member notes what it owns, and commits what it has handled before it gives a partition up. */
    private static final class Member extends Thread implements ConsumerRebalanceListener {
        private final Group group;
        private final AtomicBoolean leaving = new AtomicBoolean();
        private KafkaConsumer<byte[], byte[]> consumer;

        Member(Group group, String name) {
            super(name);
            this.group = group;
            setDaemon(true);
            start();
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            for (var p : partitions) {
                String other = group.owners.putIfAbsent(p.partition(), getName());
                if (other != null) group.faults.add(p + " given to " + getName() + " while " + other + " owns it");
            }
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            consumer.commitSync();
            for (var p : partitions) group.owners.remove(p.partition());
        }

        // Not an override to an old client.
        public void onPartitionsLost(Collection<TopicPartition> partitions) {
            group.faults.add(getName() + " lost " + partitions);
        }

        @Override
        public void run() {
            try {
                consumer = consumer("group.id", group.id, "partition.assignment.strategy", "org.apache.kafka.clients.consumer." + group.assignor,
                    "heartbeat.interval.ms", 500, "session.timeout.ms", 20_000);
                consumer.subscribe(Set.of(client + "-group"), this);
                while (!leaving.get() || !release()) {
                    for (var r : consumer.poll(Duration.ofMillis(100))) {
                        if (!getName().equals(group.owners.get(r.partition()))) group.faults.add(getName() + " reads " + r.partition() + ", which it does not own");
                        group.handled.merge(Integer.parseInt(new String(r.value(), StandardCharsets.UTF_8)), 1, Integer::sum);
                    }
                }
                consumer.close();
            } catch (RuntimeException e) {
                group.faults.add(getName() + ": " + e);
            }
        }

        /** Commits and gives up its partitions, which an old client does not do when it closes. */
        private boolean release() {
            try {
                if (group.owners.containsValue(getName())) onPartitionsRevoked(consumer.assignment());
                return true;
            } catch (org.apache.kafka.common.errors.RebalanceInProgressException e) {
                return false; // A cooperative member keeps its partitions, but must poll before it can commit.
            }
        }

        void leave() throws InterruptedException, Failure {
            leaving.set(true);
            join();
            expect(group.faults.isEmpty(), group.faults.toString());
        }
    }

    private static void groupOfThree(Feed feed, Group group, Phaser rest) throws Exception {
        try {
            Member a = new Member(group, "a"), b = new Member(group, "b");
            waitFor(40, "two members share the partitions", group.sharedBy(a, b));
            Member c = new Member(group, "c");
            waitFor(40, "three members share the partitions", group.sharedBy(a, b, c));
            if (group.assignor.equals("RangeAssignor")) check("describe-group", () -> checkDescribed(group.id));
            a.leave();
            waitFor(40, "the two that stay share the partitions", group.sharedBy(b, c));
            rest.arriveAndAwaitAdvance(); // the feed goes on until every group has seen its members come and go
            int total = feed.stopped();
            waitFor(40, total + " records handled", () -> group.handled.size() >= total);
            b.leave();
            // A cooperative member keeps its partitions during a rebalance, but cannot commit then.
            waitFor(40, "the last member owns all partitions", group.sharedBy(c));
            c.leave();
            long twice = group.handled.values().stream().filter(times -> times > 1).count();
            expect(twice == 0, twice + " records handled twice");
            expect(group.faults.isEmpty(), group.faults.toString());
        } finally {
            rest.arriveAndDeregister();
        }
    }

    private static void checkDescribed(String group) throws Exception {
        expect(Release.groups(admin).contains(group), "not listed");
        var found = admin.describeConsumerGroups(Set.of(group)).all().get().get(group);
        expect(Release.isStable(found), found.toString());
        var owned = found.members().stream().flatMap(m -> m.assignment().topicPartitions().stream()).map(TopicPartition::partition).sorted().toList();
        expect(found.members().size() == 3 && owned.equals(List.of(0, 1, 2, 3, 4, 5)), found.members().size() + " members own " + owned);
    }

    private static void checkGroups() throws Exception {
        Feed feed = new Feed();
        feed.start();
        Phaser rest = new Phaser(Release.ASSIGNORS.size());
        List<Thread> threads = new ArrayList<>();
        for (String assignor : Release.ASSIGNORS) {
            Group group = new Group(assignor);
            threads.add(new Thread(() -> check("group-" + assignor, () -> groupOfThree(feed, group, rest))));
        }
        threads.forEach(Thread::start);
        for (Thread t : threads) t.join();
        feed.stopped();
        expect(feed.errors.isEmpty(), "producing: " + feed.errors);
    }

    private static void checkResume() throws Exception {
        int total = readAll(client + "-group", 0, 6).values().stream().mapToInt(List::size).sum();
        Map<Integer, List<Long>> seen = new TreeMap<>();
        Map<TopicPartition, Long> positions = new HashMap<>();
        try (var first = consumer("group.id", client + "-resume", "max.poll.records", 7)) {
            first.subscribe(Set.of(client + "-group"));
            read(first, seen, 100);
            seen.forEach((p, offsets) -> positions.put(new TopicPartition(client + "-group", p), offsets.get(offsets.size() - 1) + 1));
            first.commitSync();
        }
        Map<TopicPartition, Long> stored = new HashMap<>();
        admin.listConsumerGroupOffsets(client + "-resume").partitionsToOffsetAndMetadata().get().forEach((p, o) -> stored.put(p, o.offset()));
        stored.values().removeIf(o -> o == 0); // a partition of which nothing was read yet
        expect(stored.equals(positions), "stored " + stored + ", read up to " + positions);
        try (var second = consumer("group.id", client + "-resume")) {
            second.subscribe(Set.of(client + "-group"));
            read(second, seen, total);
        }
        for (var e : seen.entrySet()) {
            expect(IntStream.range(0, e.getValue().size()).allMatch(n -> e.getValue().get(n) == n), "partition " + e.getKey() + ": not one after the other");
        }
    }

    private static void read(KafkaConsumer<byte[], byte[]> consumer, Map<Integer, List<Long>> seen, int count) throws Exception {
        waitFor(40, count + " records read", () -> {
            for (var r : consumer.poll(Duration.ofMillis(200))) seen.computeIfAbsent(r.partition(), p -> new ArrayList<>()).add(r.offset());
            return seen.values().stream().mapToInt(List::size).sum() >= count;
        });
    }

    /** A group that reads a topic takes its new partitions up, and they can be written to: the last, number 4, gets 100 records. */
    static void checkGrow(String topic, Runnable whileItReads) throws Exception {
        create(topic, 2, 3, Map.of("local.retention.ms", "-2")); // Its size on disk is checked.
        TopicPartition first = new TopicPartition(topic, 0), last = new TopicPartition(topic, 4);
        try (var consumer = consumer("group.id", topic, "metadata.max.age.ms", 500)) {
            consumer.subscribe(Set.of(topic));
            Condition hasAll = () -> {
                consumer.poll(Duration.ofMillis(100));
                return consumer.assignment().size() == Release.describe(admin, topic).partitions().size();
            };
            waitFor(40, "assignment", hasAll);
            admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(9)), new CreatePartitionsOptions().validateOnly(true)).all().get();
            admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(3, List.of(List.of(3, 1, 2))))).all().get();
            admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(5))).all().get();
            waitFor(30, "5 partitions in sync", () -> inSync(topic, 5));
            expect(Release.describe(admin, topic).partitions().get(2).replicas().get(0).id() == 3, "partition 2 is not where it was to be");
            waitFor(40, "the new partitions are assigned", hasAll);
            try (var producer = producer("acks", "all")) {
                for (int i = 0; i < 100; i++) producer.send(new ProducerRecord<>(topic, 4, null, noise(i + 1, 1000)));
            }
            waitFor(40, "100 records of partition 4", () -> {
                consumer.poll(Duration.ofMillis(100));
                return consumer.position(last) == 100;
            });
            consumer.commitSync(Map.of(first, new OffsetAndMetadata(0), last, new OffsetAndMetadata(100)));
            whileItReads.run();
        }
    }

    /** Of a partition with 100 records, 90 go. */
    static void checkDeleteRecords(TopicPartition partition) throws Exception {
        long low = admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(90))).lowWatermarks().get(partition).get().lowWatermark();
        expect(low == 90, "low watermark " + low);
        try (var consumer = consumer("max.poll.records", 1)) {
            consumer.assign(Set.of(partition));
            consumer.seek(partition, 10);
            List<Long> read = new ArrayList<>();
            waitFor(20, "a record", () -> {
                consumer.poll(Duration.ofMillis(200)).forEach(r -> read.add(r.offset()));
                return !read.isEmpty();
            });
            expect(read.get(0) == 90, "a consumer that was at offset 10 goes on at " + read);
        }
    }

    /** Of the topic that has grown. */
    static void checkImpossibleChanges(String topic) {
        TopicPartition inner = new TopicPartition("__consumer_offsets", 0), last = new TopicPartition(topic, 4);
        checkError("shrink", "InvalidPartitionsException", () -> admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(1))).all().get());
        checkError("delete-beyond", "OffsetOutOfRangeException", () -> admin.deleteRecords(Map.of(last, RecordsToDelete.beforeOffset(1_000_000))).all().get());
        checkError("delete-internal", "InvalidTopicException", () -> admin.deleteRecords(Map.of(inner, RecordsToDelete.beforeOffset(0))).all().get());
    }

    private static void checkErrors() {
        checkError("topic-exists", "TopicExistsException", () -> create(client + "-kill", 1, 3, Map.of()));
        checkError("illegal-name", "InvalidTopicException", () -> create(client + " topic?", 1, 3, Map.of()));
        checkError("rf-above-brokers", "InvalidReplicationFactorException", () -> create(client + "-four", 1, 4, Map.of()));
        checkError("no-partitions", "InvalidPartitionsException", () -> create(client + "-none", 0, 3, Map.of()));
        checkError("illegal-config", "InvalidConfigurationException", () -> create(client + "-config", 1, 3, Map.of("retention.ms", "soon")));
        checkError("unknown-topic", "UnknownTopicOrPartitionException", () -> Release.describe(admin, client + "-no-such-topic"));
        check("at-the-limit", () -> send(client + "-times", new byte[MAX_MESSAGE_BYTES - BATCH_OVERHEAD]));
        checkError("too-large", "RecordTooLargeException", () -> send(client + "-times", new byte[MAX_MESSAGE_BYTES - BATCH_OVERHEAD + 1]));
    }

    private static void send(String topic, byte[] value) throws Exception {
        try (var producer = producer("acks", "all", "max.request.size", 5_000_000)) {
            producer.send(new ProducerRecord<>(topic, value)).get();
        }
    }

    static void checkError(String name, String expected, Check call) {
        check(name, () -> {
            String found = "no error";
            try {
                call.run();
            } catch (ExecutionException e) {
                found = e.getCause().getClass().getSimpleName();
            }
            expect(found.equals(expected), found + ", expected " + expected);
        });
    }

    static void command(String template, int node) throws Exception {
        Process p = new ProcessBuilder("sh", "-c", System.getenv(template).replace("{}", "" + node))
            .redirectOutput(ProcessBuilder.Redirect.DISCARD).redirectError(ProcessBuilder.Redirect.INHERIT).start();
        expect(p.waitFor() == 0, template + " " + node + ": exit status " + p.exitValue());
    }

    /** Records at a steady rate from an idempotent producer while the leader of partition 0 is killed. */
    private static void checkKill() throws Exception {
        String topic = client + "-kill";
        waitFor(60, topic + " in sync", () -> inSync(topic, 3));
        int leader = Release.describe(admin, topic).partitions().get(0).leader().id();
        List<Long> acks = Collections.synchronizedList(new ArrayList<>()); // of partition 0, in nanoseconds
        Collection<String> errors = new ConcurrentLinkedQueue<>();
        AtomicInteger acked = new AtomicInteger(-1);
        int sent = 0, afterKill = Integer.MAX_VALUE;
        long began = System.nanoTime(), aliveAgain = 0;
        try (var producer = producer("acks", "all", "enable.idempotence", true, "linger.ms", 1)) {
            for (;; sent++) {
                long now = System.nanoTime() - began;
                if (afterKill == Integer.MAX_VALUE && now > 2e9) {
                    command("KILL_NODE", leader);
                    afterKill = sent;
                }
                // What was in flight may still be answered: an acknowledgement of a record sent later shows a new leader.
                if (aliveAgain == 0 && acked.get() >= afterKill) aliveAgain = now;
                if (aliveAgain != 0 && now - aliveAgain > 2e9 || now > 90e9) break;
                int n = sent;
                producer.send(new ProducerRecord<>(topic, n % 3, null, bytes("" + n)), (m, e) -> {
                    if (e != null) {
                        errors.add(e.toString());
                    } else if (n % 3 == 0) {
                        acks.add(System.nanoTime());
                        acked.set(n);
                    }
                });
                TimeUnit.NANOSECONDS.sleep(Math.max(0, began + sent * 5_000_000L - System.nanoTime()));
            }
        }
        command("START_NODE", leader);
        expect(aliveAgain != 0, "no acknowledgement from partition 0 within 90 s of the kill");
        expect(errors.isEmpty(), errors.size() + " errors: " + errors.stream().limit(3).toList());
        long gap = IntStream.range(1, acks.size()).mapToLong(i -> acks.get(i) - acks.get(i - 1)).max().orElse(0);
        int total = sent;
        System.out.println("kill-leader: " + total + " records, longest gap between acknowledgements " + gap / 1_000_000 + " ms");
        for (var e : readAll(topic, 0, 3).entrySet()) {
            List<Integer> got = e.getValue().stream().map(r -> Integer.parseInt(new String(r.value(), StandardCharsets.UTF_8))).toList();
            List<Integer> want = IntStream.iterate(e.getKey(), n -> n < total, n -> n + 3).boxed().toList();
            expect(got.equals(want), "partition " + e.getKey() + ": " + want.size() + " sent, " + got.size() + " read, " + Set.copyOf(got).size() + " distinct");
        }
        waitFor(60, topic + " in sync again", () -> inSync(topic, 3));
    }

    private static void checkDelete() throws Exception {
        admin.deleteTopics(Set.of(client + "-times")).all().get();
        waitFor(15, "topic gone", () -> !admin.listTopics().names().get().contains(client + "-times"));
    }

    static void connect(String name) {
        client = name;
        admin = AdminClient.create(properties("request.timeout.ms", 15_000, "default.api.timeout.ms", 30_000));
    }

    public static void main(String[] args) {
        connect(args[0]);
        check("create", Checks::checkCreate);
        check("describe-cluster", Checks::checkCluster);
        for (int c = 0; c < CODECS.length; c++) {
            int codec = c;
            check("codec-" + CODECS[c], () -> checkCodec(codec));
        }
        check("list-topics", Checks::checkOthers);
        check("offsets-by-time", Checks::checkTimes);
        check("seek-and-pause", Checks::checkSeekAndPause);
        check("pattern", Checks::checkPattern);
        check("group-feed", Checks::checkGroups);
        Release.checkMore(admin, client);
        check("commit-resume", Checks::checkResume);
        checkErrors();
        check("delete", Checks::checkDelete);
        check("kill-leader", Checks::checkKill);
        System.exit(0); // members of a failed group may still run
    }
}
