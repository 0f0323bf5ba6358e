import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * The long-lived consumers of the administration workload; see ../src/administration/.
 *
 * <p>Each group protocol has two, which subscribe to all topics. One has only default settings, and
 * the other never commits.
 */
final class Administration {
    private static final long REPORT_NANOS = 250_000_000L;
    private static final long REFRESH_NANOS = 2_000_000_000L;

    private final Workload workload;
    private final String protocol;
    private final boolean commits;
    private final String name;
    private final String prefix;
    private final List<String> topics;

    private Administration(Workload workload, String protocol, boolean commits) {
        this.workload = workload;
        this.protocol = protocol;
        this.commits = commits;
        name = "java-" + protocol + (commits ? "" : "-uncommitted");
        prefix = workload.options.get("admin-prefix");
        topics = Stream.of("purged", "expiring", "recreated").map(prefix::concat).toList();
    }

    static void run(Workload workload) throws InterruptedException {
        if (!workload.options.containsKey("admin-prefix")) return;
        List<Workload.Task> tasks = new ArrayList<>();
        for (String protocol : List.of("classic", "consumer")) {
            tasks.add(new Administration(workload, protocol, true)::consume);
            tasks.add(new Administration(workload, protocol, false)::consume);
        }
        Workload.runAll(tasks);
    }

    private void consume() throws InterruptedException {
        Properties config = workload.base();
        config.put("client.id", name);
        config.put("group.id", prefix + name);
        config.put("group.protocol", protocol);
        if (!commits) {
            config.put("enable.auto.commit", "false");
            config.put("auto.offset.reset", "earliest");
        }
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(topics);
            Metric fetches = consumer.metrics().values().stream()
                .filter(metric -> metric.metricName().name().equals("fetch-total")).findAny().orElseThrow();
            long reported = System.nanoTime();
            long refreshed = reported;
            while (!workload.stopping) {
                try {
                    record(consumer.poll(Duration.ofNanos(REPORT_NANOS)));
                    if (protocol.equals("classic") && System.nanoTime() - refreshed > REFRESH_NANOS) {
                        refreshed = System.nanoTime();
                        findNewPartitions(consumer);
                    }
                } catch (KafkaException e) {
                    workload.trouble(name, e);
                    Thread.sleep(100);
                }
                if (System.nanoTime() - reported > REPORT_NANOS) {
                    reported = System.nanoTime();
                    write("fetches", "\"total\":" + ((Number) fetches.metricValue()).longValue());
                }
            }
        }
    }

    /** A request for an unknown partition refreshes the metadata before metadata.max.age.ms has passed. */
    private void findNewPartitions(KafkaConsumer<byte[], byte[]> consumer) {
        List<TopicPartition> missing = new ArrayList<>();
        for (String topic : topics) {
            try {
                String notice = Files.readString(Path.of(workload.options.get("notices"), topic));
                missing.add(new TopicPartition(topic, Integer.parseInt(notice) - 1));
            } catch (IOException e) {
                // The harness has not described the topic yet.
            }
        }
        missing.removeAll(consumer.assignment());
        if (!missing.isEmpty()) consumer.endOffsets(missing, Duration.ofMillis(500));
    }

    private void record(ConsumerRecords<byte[], byte[]> records) {
        for (TopicPartition partition : records.partitions()) {
            String rows = records.records(partition).stream()
                .map(record -> "[" + record.offset() + "," + Workload.valueOf(record.value()) + "]")
                .collect(Collectors.joining(","));
            String place = "\"topic\":" + Workload.text(partition.topic()) + ",\"p\":" + partition.partition();
            write("delivery", place + ",\"rows\":[" + rows + "]");
        }
    }

    private void write(String event, String fields) {
        workload.write("administration", "\"event\":\"" + event + "\",\"consumer\":\"" + name + "\"," + fields);
    }
}
