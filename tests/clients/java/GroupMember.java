import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** The `member` program of the Java client; see ../moves/group.py. */
public final class GroupMember {
    private static final String MEMBER = System.getenv("MEMBER");
    private static final String PROTOCOL = System.getenv("PROTOCOL");
    private static final String COMMITS = System.getenv("COMMITS");
    private static final Duration POLL = Duration.ofMillis(100);
    private static final int RETRY_MILLIS = 100;

    public static void main(String[] args) throws IOException, InterruptedException {
        String name = args[1];
        var producer = COMMITS.equals("transaction") ? Checks.producer("transactional.id", name + "-" + MEMBER) : null;
        if (producer != null) producer.initTransactions();
        var consumer = consumer(name);
        consumer.subscribe(List.of(name));
        while (true) {
            for (var record : consumer.poll(POLL)) {
                System.out.println(MEMBER + " " + record.partition() + " " + record.offset());
                var partition = new TopicPartition(name, record.partition());
                var value = new String(record.value(), UTF_8);
                if (value.equals("poison")) {
                    consumer.seek(partition, record.offset());
                    Thread.sleep(RETRY_MILLIS);
                    continue;
                }
                if (value.equals("slow")) System.in.read();
                var offsets = Map.of(partition, new OffsetAndMetadata(record.offset() + 1));
                try {
                    if (COMMITS.equals("sync")) consumer.commitSync(offsets);
                    if (producer != null) {
                        producer.beginTransaction();
                        producer.send(new ProducerRecord<>(name + "-out", record.value()));
                        Release.sendOffsets(producer, offsets, consumer, name);
                        producer.commitTransaction();
                    }
                } catch (KafkaException e) {
                    System.out.println(MEMBER + " error " + e);
                    if (producer != null) producer.abortTransaction();
                }
            }
        }
    }

    private static KafkaConsumer<byte[], byte[]> consumer(String group) {
        var config = Checks.properties("group.id", group, "client.id", MEMBER, "auto.offset.reset", "earliest",
            "enable.auto.commit", COMMITS.equals("auto"), "auto.commit.interval.ms", 500, "max.poll.records", 1,
            "fetch.max.wait.ms", 100);
        if (PROTOCOL.equals("consumer")) {
            config.put("group.protocol", "consumer");
        } else {
            String assignor = PROTOCOL.equals("eager") ? "RangeAssignor" : "CooperativeStickyAssignor";
            config.put("partition.assignment.strategy", "org.apache.kafka.clients.consumer." + assignor);
            config.put("session.timeout.ms", 30_000);
            config.put("heartbeat.interval.ms", 500);
        }
        if (!System.getenv("STATIC").isEmpty()) config.put("group.instance.id", MEMBER);
        return new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }
}
