import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** The share consumers of share.py on the Java client. ../src/queue/ describes the events. */
final class Share {
    private static final Duration TIMEOUT = Duration.ofSeconds(15);

    private final Workload workload;
    private final String group;
    private final Random random = new Random();

    private Share(Workload workload, String group) {
        this.workload = workload;
        this.group = group;
    }

    static void run(Workload workload) throws InterruptedException {
        String groups = workload.options.get("share-groups");
        if (groups == null) return;
        List<Workload.Task> tasks = new ArrayList<>();
        for (String group : groups.split(",")) tasks.add(new Share(workload, group)::consume);
        Workload.runAll(tasks);
    }

    private void consume() throws InterruptedException {
        Properties config = workload.base();
        config.put("group.id", group);
        config.put("share.acknowledgement.mode", "explicit");
        config.put("max.poll.records", 4);
        // An acknowledgement can wait behind a fetch, so this stays well below the lock duration.
        config.put("fetch.max.wait.ms", Math.min(500 * workload.slowdown, 1500));
        var bytes = new ByteArrayDeserializer();
        while (!workload.stopping) {
            config.put("share.acquire.mode", random.nextBoolean() ? "record_limit" : "batch_optimized");
            try (var consumer = new KafkaShareConsumer<>(config, bytes, bytes)) {
                consumeUntilRestart(consumer);
            } catch (KafkaException e) {
                workload.trouble(group, e);
                Thread.sleep(500);
            }
        }
    }

    private void consumeUntilRestart(KafkaShareConsumer<byte[], byte[]> consumer) throws InterruptedException {
        long since = System.nanoTime();
        consumer.subscribe(List.of(workload.options.get("queue")));
        while (!workload.stopping) {
            List<ConsumerRecord<byte[], byte[]>> records = new ArrayList<>();
            consumer.poll(Duration.ofSeconds(1)).forEach(records::add);
            if (records.isEmpty()) continue;
            String common = "\"event\":\"delivery\",\"group\":" + Workload.text(group) + ",\"since\":" + since
                + ",\"until\":" + System.nanoTime();
            if (random.nextDouble() < 0.03) {
                Thread.sleep(random.nextInt(2 * Integer.parseInt(workload.options.get("lock-ms"))));
            }
            boolean restarts = random.nextDouble() < 0.01;
            List<String> acks = restarts ? Collections.nCopies(records.size(), "null") : acknowledge(consumer, records);
            for (int i = 0; i < records.size(); i++) {
                var record = records.get(i);
                workload.write("queue", common + ",\"p\":" + record.partition() + ",\"o\":" + record.offset()
                    + ",\"v\":" + Workload.valueOf(record.value())
                    + ",\"count\":" + record.deliveryCount().orElseThrow() + ",\"ack\":" + acks.get(i));
            }
            if (restarts) return;
        }
    }

    /** Some values always fail, and reach the delivery limit. */
    private AcknowledgeType choose(ConsumerRecord<byte[], byte[]> record) {
        int lot = random.nextInt(10);
        if (Workload.valueOf(record.value()) % 17 == 0 || lot == 0) return AcknowledgeType.RELEASE;
        return lot == 1 ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT;
    }

    /** Returns the acknowledgement of each record, as JSON. */
    private List<String> acknowledge(
        KafkaShareConsumer<byte[], byte[]> consumer, List<ConsumerRecord<byte[], byte[]>> records) {
        List<AcknowledgeType> actions = records.stream().map(this::choose).toList();
        Map<Integer, Long> confirmed = new HashMap<>();
        long since = System.nanoTime();
        try {
            for (int i = 0; i < records.size(); i++) consumer.acknowledge(records.get(i), actions.get(i));
            consumer.commitSync(TIMEOUT).forEach((partition, error) -> error.ifPresentOrElse(
                e -> workload.trouble(group, e), () -> confirmed.put(partition.partition(), System.nanoTime())));
        } catch (KafkaException e) {
            workload.trouble(group, e);
        }
        return IntStream.range(0, records.size())
            .mapToObj(i -> "{\"action\":" + Workload.text(actions.get(i).name().toLowerCase(Locale.ROOT))
                + ",\"since\":" + since + ",\"confirmed\":" + confirmed.get(records.get(i).partition()) + "}")
            .toList();
    }
}
