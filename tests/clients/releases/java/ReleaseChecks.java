import java.io.FileInputStream;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.Config;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The checks of one kafka-clients release. Each continues from the previous one.
 *
 * <p>This class is compiled once. The JVM links a call when it first runs, so {@link #since} can
 * guard those that a release lacks. CLIENT_PROPERTIES may name a file with a login.
 */
@SuppressWarnings("deprecation")
public final class ReleaseChecks implements Runnable {
    private static final int PATIENCE_SECONDS = 60;

    private final String version;
    /** The topic, group and transactional id. */
    private final String name;
    private final TopicPartition partition;
    private final Properties common = new Properties();
    private final AdminClient admin;
    private int clients;

    private interface Step {
        void run() throws Exception;
    }

    public ReleaseChecks(String version) throws IOException {
        this.version = version;
        name = "java-releases-" + version;
        partition = new TopicPartition(name, 0);
        String file = System.getenv().getOrDefault("CLIENT_PROPERTIES", "");
        if (!file.isEmpty()) {
            try (var properties = new FileInputStream(file)) {
                common.load(properties);
            }
        }
        common.put("bootstrap.servers", System.getenv("BOOTSTRAP"));
        admin = AdminClient.create(config(Map.of()));
    }

    @Override
    public void run() {
        if (check("produce", this::produce)
            && check("transactions", this::transactions)
            && check("group", () -> group(name, "classic"))
            && (!since(4, 0) || check("consumer-group", () -> group(name + "-consumer", "consumer")))
            && check("admin", this::administer)) {
            admin.close();
        }
    }

    private void produce() throws Exception {
        var build = new Properties();
        build.load(KafkaProducer.class.getResourceAsStream("/kafka/kafka-version.properties"));
        expect("the loaded release", version, build.get("version"));
        get(admin.createTopics(List.of(new NewTopic(name, 1, (short) 3))).all());
        try (var producer = producer(Map.of("acks", "all", "compression.type", "gzip"))) {
            expect("the first offset", 0L, write(producer, "first"));
            expect("the second offset", 1L, write(producer, "second"));
        }
    }

    private void transactions() throws Exception {
        try (var fenced = producer(Map.of("transactional.id", name));
            var producer = producer(Map.of("transactional.id", name));
            var consumer = consumer(name, "classic")) {
            fenced.initTransactions();
            fenced.beginTransaction();
            write(fenced, "fenced");
            producer.initTransactions();
            expectFenced(fenced);

            producer.beginTransaction();
            write(producer, "aborted");
            producer.abortTransaction();

            producer.beginTransaction();
            write(producer, "last");
            var offsets = Map.of(partition, new OffsetAndMetadata(1));
            if (since(2, 5)) {
                producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
            } else {
                producer.sendOffsetsToTransaction(offsets, name);
            }
            producer.commitTransaction();
        }
        await("the transaction's offset", 1L, () -> committed(name));
    }

    private static void expectFenced(KafkaProducer<String, String> producer) {
        try {
            producer.commitTransaction();
        } catch (KafkaException e) {
            if (causes(e).anyMatch(ProducerFencedException.class::isInstance)) {
                return;
            }
            throw e;
        }
        throw new AssertionError("a fenced producer committed");
    }

    private void group(String group, String protocol) throws Exception {
        try (var consumer = consumer(group, protocol)) {
            consumer.subscribe(List.of(name));
            var values = new ArrayList<String>();
            // The transaction has committed the first record for one of the groups.
            var expected = group.equals(name) ? List.of("second", "last") : List.of("first", "second", "last");
            await("the values", expected, () -> {
                consumer.poll(Duration.ofMillis(200)).forEach(record -> values.add(record.value()));
                return values;
            });
            consumer.commitSync();
            expect("the committed offset", consumer.position(partition), committed(group));
            var members = get(admin.describeConsumerGroups(List.of(group)).all()).get(group).members();
            var assignments = members.stream().map(member -> member.assignment().topicPartitions()).toList();
            expect("the assignments", List.of(Set.of(partition)), assignments);
        }
        await("the members after close", 0,
            () -> get(admin.describeConsumerGroups(List.of(group)).all()).get(group).members().size());
    }

    private void administer() throws Exception {
        describeCluster();
        changeTopic();
        await("the group is listed", true,
            () -> get(admin.listConsumerGroups().all()).stream().anyMatch(group -> group.groupId().equals(name)));
        get(admin.deleteConsumerGroups(List.of(name)).all());
        expect("the deleted group's offset", null, committed(name));
        get(admin.deleteTopics(List.of(name)).all());
        await("the deleted topic is listed", false, () -> get(admin.listTopics().names()).contains(name));
    }

    private void describeCluster() throws Exception {
        await("the brokers", 3, () -> get(admin.describeCluster().nodes()).size());
        var broker = new ConfigResource(ConfigResource.Type.BROKER, "1");
        expect("node.id", "1", get(admin.describeConfigs(List.of(broker)).all()).get(broker).get("node.id").value());
        if (since(2, 7)) {
            var features = get(admin.describeFeatures().featureMetadata());
            short level = features.finalizedFeatures().get("metadata.version").maxVersionLevel();
            var range = features.supportedFeatures().get("metadata.version");
            expect(level + " is in " + range, true, range.minVersion() <= level && level <= range.maxVersion());
        }
        if (since(3, 0)) {
            await("the transaction's state", "CompleteCommit",
                () -> get(admin.describeTransactions(List.of(name)).description(name)).state().toString());
        }
        if (since(3, 3)) {
            expect("the voters", 3, get(admin.describeMetadataQuorum().quorumInfo()).voters().size());
        }
    }

    private void changeTopic() throws Exception {
        var topic = new ConfigResource(ConfigResource.Type.TOPIC, name);
        var entry = new ConfigEntry("retention.ms", "86400000");
        if (since(2, 3)) {
            var change = new AlterConfigOp(entry, AlterConfigOp.OpType.SET);
            get(admin.incrementalAlterConfigs(Map.of(topic, List.of(change))).all());
        } else {
            // This call replaces all the topic's configs, and a tiered topic starts with one.
            var entries = new ArrayList<>(get(admin.describeConfigs(List.of(topic)).all()).get(topic).entries());
            entries.removeIf(other -> other.source() != ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG);
            entries.add(entry);
            get(admin.alterConfigs(Map.of(topic, new Config(entries))).all());
        }
        await(entry.name(), entry.value(),
            () -> get(admin.describeConfigs(List.of(topic)).all()).get(topic).get(entry.name()).value());

        var deleted = admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(1)));
        expect("the low watermark", 1L, get(deleted.lowWatermarks().get(partition)).lowWatermark());
        if (since(2, 5)) {
            var offsets = get(admin.listOffsets(Map.of(partition, OffsetSpec.earliest())).all());
            expect("the earliest offset", 1L, offsets.get(partition).offset());
        }

        get(admin.createPartitions(Map.of(name, NewPartitions.increaseTo(2))).all());
        await("the partitions", 2, () -> {
            var result = admin.describeTopics(List.of(name));
            return get(since(3, 1) ? result.allTopicNames() : result.all()).get(name).partitions().size();
        });
    }

    private boolean since(int major, int minor) {
        int[] own = Arrays.stream(version.split("\\.")).mapToInt(Integer::parseInt).toArray();
        return Arrays.compare(own, new int[] {major, minor}) >= 0;
    }

    private Properties config(Map<String, String> more) {
        var config = new Properties();
        config.putAll(common);
        // The default ids of different releases collide in the JVM's one MBean server.
        config.put("client.id", name + "-" + clients++);
        config.putAll(more);
        return config;
    }

    private KafkaProducer<String, String> producer(Map<String, String> more) {
        return new KafkaProducer<>(config(more), new StringSerializer(), new StringSerializer());
    }

    private KafkaConsumer<String, String> consumer(String group, String protocol) {
        var config = config(Map.of("group.id", group, "group.protocol", protocol, "enable.auto.commit", "false",
            "auto.offset.reset", "earliest", "isolation.level", "read_committed"));
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    private long write(KafkaProducer<String, String> producer, String value) throws Exception {
        return get(producer.send(new ProducerRecord<>(name, value))).offset();
    }

    private Long committed(String group) throws Exception {
        var offset = get(admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata()).get(partition);
        return offset == null ? null : offset.offset();
    }

    private boolean check(String check, Step step) {
        try {
            step.run();
            System.out.println("ok " + version + "-" + check);
            return true;
        } catch (Exception | AssertionError | LinkageError e) {
            System.out.println(("not ok " + version + "-" + check + ": " + causes(e).toList()).replace('\n', ' '));
            return false;
        }
    }

    private static Stream<Throwable> causes(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause);
    }

    private static <T> T get(Future<T> future) throws Exception {
        return future.get(PATIENCE_SECONDS, TimeUnit.SECONDS);
    }

    private static void expect(String what, Object expected, Object found) {
        if (!Objects.equals(expected, found)) {
            throw new AssertionError(what + ": " + found + ", expected " + expected);
        }
    }

    private static void await(String what, Object expected, Callable<Object> observe) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_SECONDS);
        while (System.nanoTime() < deadline) {
            try {
                if (expected.equals(observe.call())) {
                    return;
                }
            } catch (ExecutionException e) {
                // Old admin clients do not retry while a coordinator loads.
                if (!(e.getCause() instanceof RetriableException)) {
                    throw e;
                }
            }
            Thread.sleep(50);
        }
        expect(what, expected, observe.call());
    }
}
