import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/** The `read` and `copy` programs of the Java client; see ../exactly_once/program.py. */
public final class Programs {
    private static final int PARTITIONS = 3;
    private static final Duration POLL = Duration.ofSeconds(1);

    public static void main(String[] args) {
        try {
            switch (args[0]) {
                case "read" -> read(args[1]);
                case "copy" -> copy(args[1]);
                default -> throw new IllegalArgumentException(args[0]);
            }
        } catch (RuntimeException e) {
            System.out.println("error " + e + ", caused by " + e.getCause());
            System.exit(1);
        }
    }

    private static String text(byte[] data) {
        return data == null ? "NULL" : new String(data, UTF_8);
    }

    private static void read(String topic) {
        var rack = System.getenv().getOrDefault("CLIENT_RACK", "");
        var consumer = Checks.consumer("isolation.level", "read_committed", "client.rack", rack);
        var partitions = consumer.partitionsFor(topic).stream().map(p -> new TopicPartition(topic, p.partition()));
        consumer.assign(partitions.toList());
        while (true) {
            for (var r : consumer.poll(POLL)) {
                System.out.println(r.partition() + " " + r.offset() + " " + text(r.key()) + " " + text(r.value()));
            }
        }
    }

    private static KafkaConsumer<byte[], byte[]> member(String group) {
        return Checks.consumer("group.id", group, "isolation.level", "read_committed", "max.poll.records", 1,
            "session.timeout.ms", 6000, "heartbeat.interval.ms", 500);
    }

    private static void copy(String name) {
        var decisions = new Scanner(System.in, UTF_8);
        try (var producer = Checks.producer("transactional.id", name); var consumer = member(name)) {
            producer.initTransactions();
            consumer.subscribe(List.of(name + "-in"));
            while (true) {
                for (var record : consumer.poll(POLL)) {
                    var source = new TopicPartition(record.topic(), record.partition());
                    byte[] result = text(record.value()).toUpperCase(Locale.ROOT).getBytes(UTF_8);
                    producer.beginTransaction();
                    for (int partition = 0; partition < PARTITIONS; partition++) {
                        producer.send(new ProducerRecord<>(name + "-out", partition, record.key(), result));
                    }
                    var offsets = Map.of(source, new OffsetAndMetadata(record.offset() + 1));
                    Release.sendOffsets(producer, offsets, consumer, name);
                    producer.flush();
                    System.out.println("open " + text(record.key()));
                    if (decisions.nextLine().equals("commit")) {
                        producer.commitTransaction();
                    } else {
                        producer.abortTransaction();
                        consumer.seek(source, record.offset());
                    }
                }
            }
        }
    }
}
