import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.IntStream;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.kstream.Materialized;

/**
 * An application of Kafka Streams counts words: its input is spread anew by word through a topic of its own, and the counts are kept in RocksDB and in a
 * compacted topic. Started by ../run like Checks.
 */
public final class Streams {
    private static final String APPLICATION = "streams-words";
    private static final String INPUT = "streams-input";
    private static final String OUTPUT = "streams-counts";
    private static final int WORDS = 10;
    private static final Path STATE = Path.of(System.getenv("SCRATCH"), "streams");

    private static Topology topology() {
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(INPUT).groupBy((key, word) -> word).count(Materialized.as("counts")).toStream().mapValues(String::valueOf).to(OUTPUT);
        return builder.build();
    }

    private static KafkaStreams start(String instance) {
        // An instance that closes stays a member until its session expires.
        return start(instance, Map.of("num.standby.replicas", 1, "session.timeout.ms", 6_000));
    }

    private static KafkaStreams start(String instance, Map<String, Object> config) {
        Properties p = new Properties();
        p.put("application.id", APPLICATION);
        p.put("bootstrap.servers", System.getenv("BOOTSTRAP"));
        p.put("default.key.serde", Serdes.StringSerde.class);
        p.put("default.value.serde", Serdes.StringSerde.class);
        p.put("replication.factor", 3);
        p.put("commit.interval.ms", 200);
        p.put("auto.offset.reset", "earliest");
        p.put("state.dir", STATE.resolve(instance).toString());
        p.putAll(config);
        KafkaStreams streams = new KafkaStreams(topology(), p);
        streams.start();
        return streams;
    }

    private static void feed(int records) throws Exception {
        try (var producer = Checks.producer("acks", "all")) {
            for (int i = 0; i < records; i++) producer.send(new ProducerRecord<>(INPUT, null, ("word-" + i % WORDS).getBytes()));
        }
    }

    /** The counts as they come, until each word has that many. */
    private static void expectCounts(int each) throws Exception {
        Map<String, Long> counts = new TreeMap<>();
        List<Long> expected = IntStream.range(0, WORDS).mapToObj(n -> (long) each).toList();
        try (var consumer = Checks.consumer("group.id", "streams-reader-" + System.nanoTime())) {
            consumer.subscribe(List.of(OUTPUT));
            Checks.waitFor(60, WORDS + " words of " + each + " each", () -> {
                consumer.poll(Duration.ofMillis(200)).forEach(r -> counts.put(new String(r.key()), Long.parseLong(new String(r.value()))));
                return List.copyOf(counts.values()).equals(expected);
            });
        } finally {
            System.out.println("counts: " + counts);
        }
    }

    /** One instance counts, a second takes its share, the first leaves: every record is counted once. */
    private static void checkCounts() throws Exception {
        Checks.create(INPUT, 4, 3, Map.of());
        Checks.create(OUTPUT, 4, 3, Map.of());
        KafkaStreams first = start("first");
        feed(5_000);
        expectCounts(500);
        KafkaStreams second = start("second");
        Checks.waitFor(60, "a share for the second instance", () -> second.metadataForLocalThreads().stream().anyMatch(t -> !t.activeTasks().isEmpty()));
        feed(5_000);
        expectCounts(1_000);
        first.close();
        feed(5_000);
        expectCounts(1_500);
        second.close();
    }

    /** kafka-streams-application-reset: the application begins anew, and counts the same records again. */
    private static void checkReset() throws Exception {
        File said = Files.createTempFile(STATE, "reset", null).toFile();
        int status = new ProcessBuilder(System.getenv("KAFKA_TOOL"), "streams-application-reset", "--bootstrap-server", System.getenv("BOOTSTRAP"),
            "--application-id", APPLICATION, "--input-topics", INPUT, "--force").redirectErrorStream(true).redirectOutput(said).start().waitFor();
        String text = Files.readString(said.toPath()).replace('\n', ' ');
        Checks.expect(status == 0 && text.contains("-repartition") && text.contains("-changelog"), "status " + status + ": " + text);
        Checks.admin.deleteTopics(Set.of(OUTPUT)).all().get();
        Checks.waitFor(30, "only the input left", () -> Checks.admin.listTopics().names().get().stream().filter(t -> t.startsWith("streams-")).toList().equals(List.of(INPUT)));
        Checks.create(OUTPUT, 4, 3, Map.of());
        KafkaStreams again = start("again");
        expectCounts(1_500);
        again.close();
    }

    /** The application moves to the streams protocol, then restarts as a static member. */
    private static void checkProtocolChange() throws Exception {
        Set<String> group = Set.of(APPLICATION);
        Checks.waitFor(60, "an empty group",
            () -> Checks.admin.describeClassicGroups(group).all().get().get(APPLICATION).members().isEmpty());
        Set<Integer> epochs = new HashSet<>();
        for (int count : List.of(2_000, 2_500)) {
            KafkaStreams streams = start("moved", Map.of("group.protocol", "streams", "group.instance.id", "moved"));
            feed(5_000);
            expectCounts(count);
            epochs.add(Checks.admin.describeStreamsGroups(group).all().get().get(APPLICATION).groupEpoch());
            streams.close();
        }
        Checks.expect(epochs.size() == 1, "the restart caused a rebalance: group epochs " + epochs);
    }

    private static void checkStreamsProtocol() {
        StreamsExactlyOnce ledger = new StreamsExactlyOnce("streams");
        Runnable describe = () -> Checks.check("tool-describe", () -> StreamsGroupsTool.checkDescribe(ledger.id));
        Checks.check("exactly-once", () -> ledger.run(describe));
        Checks.check("tool-reset-and-delete", () -> StreamsGroupsTool.checkResetAndDelete(ledger.id));
    }

    public static void main(String[] args) {
        Checks.connect(args[0]);
        switch (args[0]) {
            case "streams-classic" -> Checks.check("exactly-once", () -> new StreamsExactlyOnce("classic").run(() -> {}));
            case "streams-groups" -> checkStreamsProtocol();
            default -> {
                Checks.check("word-count", Streams::checkCounts);
                Checks.check("application-reset", Streams::checkReset);
                Checks.check("protocol-change", Streams::checkProtocolChange);
            }
        }
        System.exit(0);
    }
}
