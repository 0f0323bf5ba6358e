import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The workloads of exactly_once.py on the Java client, which uses TV2 and here KIP-848 groups.
 * ../src/exactly_once/ describes the events, and the rules that a writer must follow.
 */
final class ExactlyOnce {
    /** Of a transaction, and of each blocking call. */
    private static final int TIMEOUT_MS = 15_000;
    /** Each thread starts one transaction for this many plain records. */
    private static final int RECORDS_PER_STEP = 25;
    /** Even at a low rate, each fault meets a transaction. */
    private static final long STEP_MS_MAX = 3000;
    private static final int LIVE_KEYS = 20;
    /** Between transactions that are left to time out. */
    private static final long ABANDON_INTERVAL_NS = 100_000_000_000L;
    private static final Duration POLL = Duration.ofMillis(250);

    private final Workload workload;
    private final String compacted;
    private final String output;
    private final long firstValue;
    private final long stepMs;
    private final AtomicLong values;
    private final Random random = new Random();

    /** A record to write. The value of a tombstone is null. */
    private record Entry(int partition, long key, Long value) {
        @Override public String toString() {
            return "[" + partition + "," + key + "," + value + "]";
        }
    }

    /** A producer for one topic, which starts again after `close`. It is transactional if it has an id. */
    private final class Sender implements AutoCloseable {
        private final String topic;
        private String transactionalId;
        private KafkaProducer<byte[], byte[]> producer;

        Sender(String topic, String transactionalId) {
            this.topic = topic;
            this.transactionalId = transactionalId;
        }

        void start() {
            if (producer != null) return;
            Properties config = workload.base();
            config.put("max.block.ms", TIMEOUT_MS);
            config.put("delivery.timeout.ms", TIMEOUT_MS);
            config.put("transaction.timeout.ms", TIMEOUT_MS);
            // Shorter than many faults, so that requests are repeated on a new connection.
            config.put("request.timeout.ms", 4000);
            if (transactionalId != null) config.put("transactional.id", transactionalId);
            producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
            if (transactionalId != null) producer.initTransactions();
        }

        /** Returns only if every record is acknowledged. */
        void send(List<Entry> entries) throws InterruptedException, ExecutionException {
            var records = entries.stream()
                .map(e -> new ProducerRecord<>(topic, e.partition, ("" + e.key).getBytes(UTF_8), padded(e.value)));
            for (var sent : records.map(producer::send).toList()) sent.get();
        }

        void end(boolean commit) {
            if (commit) producer.commitTransaction();
            else producer.abortTransaction();
        }

        /** Leaves an open transaction open, as a crash does. */
        @Override public void close() {
            if (producer != null) producer.close(Duration.ZERO);
            producer = null;
        }
    }

    ExactlyOnce(Workload workload) {
        this.workload = workload;
        compacted = workload.options.get("compacted");
        output = workload.options.get("output");
        firstValue = Long.parseLong(workload.options.get("writer")) * Workload.WRITER_STEP;
        double rate = Double.parseDouble(workload.options.get("rate"));
        stepMs = Math.min((long) (1000 * RECORDS_PER_STEP / rate), STEP_MS_MAX);
        values = new AtomicLong(firstValue);
    }

    void run() throws InterruptedException {
        List<Workload.Task> tasks = new ArrayList<>();
        for (String topic : new String[] {workload.options.get("transactions"), compacted}) {
            if (topic != null) tasks.addAll(List.of(() -> write(topic), () -> observe(topic)));
        }
        if (output != null) tasks.addAll(List.of(() -> copy("a"), () -> copy("b")));
        Workload.runAll(tasks);
    }

    /** `fields` are names and values in turn. A value is a string, or prints as JSON. */
    private void event(String event, Object... fields) {
        StringBuilder json = new StringBuilder("\"event\":" + Workload.text(event));
        for (int i = 0; i < fields.length; i++) {
            json.append(i % 2 == 0 ? ',' : ':').append(fields[i] instanceof String s ? Workload.text(s) : fields[i]);
        }
        workload.write("exactly-once", json.toString());
    }

    private byte[] padded(Long value) {
        if (value == null) return null;
        int padding = Integer.parseInt(workload.options.get("bytes")) - value.toString().length();
        return (value + ".".repeat(padding)).getBytes(UTF_8);
    }

    /** Four keys from a sliding window. The oldest is never written again, and is often deleted. */
    private List<Entry> entries(String topic, long step) {
        return IntStream.concat(IntStream.of(0), random.ints(1, LIVE_KEYS).distinct().limit(3)).mapToObj(n -> {
            long key = firstValue + step + n;
            boolean deletes = topic.equals(compacted) && random.nextDouble() < (n == 0 ? 0.7 : 0.1);
            return new Entry((int) (key % workload.partitions()), key, deletes ? null : values.getAndIncrement());
        }).toList();
    }

    /** Ends only after a commit, which shows that the writer has recovered. */
    private void write(String topic) throws InterruptedException {
        long abandonAt = System.nanoTime() + ABANDON_INTERVAL_NS / 4;
        long ended = 0; // Acknowledged decisions only, so that faults cannot skip every abort.
        try (Sender sender = new Sender(topic, topic + "-java-0"); Sender plain = new Sender(topic, null)) {
            for (long step = 0;; step++) {
                Thread.sleep(stepMs / 2);
                boolean isLast = workload.stopping;
                boolean transactional = !topic.equals(compacted) || step % 2 == 0;
                long id = values.getAndIncrement();
                List<Entry> entries = entries(topic, step);
                try {
                    sender.start();
                    event("write", "id", id, "topic", topic, "transactional", transactional, "records", entries);
                    if (!transactional) {
                        plain.start();
                        event("decide", "id", id, "commit", true);
                        plain.send(entries);
                        event("done", "id", id);
                        continue;
                    }
                    boolean commit = begin(sender, entries) && ended % 4 != 2;
                    Thread.sleep(stepMs / 2); // A dirty read needs time to show.
                    if (System.nanoTime() > abandonAt) {
                        // The next producer has another id, so this transaction must time out.
                        sender.close();
                        sender.transactionalId = topic + "-java-" + id;
                        abandonAt = System.nanoTime() + ABANDON_INTERVAL_NS;
                    } else if (random.nextDouble() < 0.02) {
                        sender.close(); // The next producer aborts this transaction.
                    } else {
                        event("decide", "id", id, "commit", commit);
                        sender.end(commit);
                        event("done", "id", id);
                        ended++;
                        if (commit && isLast) return;
                    }
                } catch (KafkaException | ExecutionException | IllegalStateException e) {
                    workload.trouble(topic, e);
                    sender.close();
                    plain.close();
                }
            }
        }
    }

    /** Opens a transaction with these records. Returns whether it may commit. */
    private boolean begin(Sender sender, List<Entry> entries) throws InterruptedException {
        sender.producer.beginTransaction();
        try {
            sender.send(entries);
            return true;
        } catch (ExecutionException e) {
            workload.trouble(sender.topic, e);
            return false;
        }
    }

    private KafkaConsumer<byte[], byte[]> consumer(String group) {
        Properties config = workload.consumerConfig();
        config.put("isolation.level", "read_committed");
        config.put("enable.auto.commit", false);
        config.put("auto.offset.reset", group == null ? "none" : "earliest");
        if (group != null) {
            config.put("group.id", group);
            config.put("group.protocol", "consumer");
        }
        return new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    private void observe(String topic) {
        var partitions = IntStream.range(0, workload.partitions()).mapToObj(p -> new TopicPartition(topic, p)).toList();
        try (var consumer = consumer(null)) {
            consumer.assign(partitions);
            partitions.forEach(partition -> consumer.seek(partition, 0));
            while (!workload.stopping) {
                try {
                    for (var record : consumer.poll(POLL.multipliedBy(workload.slowdown))) {
                        Long value = record.value() == null ? null : Workload.valueOf(record.value());
                        String row = "[" + record.offset() + "," + Workload.valueOf(record.key()) + "," + value + "]";
                        event("observe", "topic", topic, "p", record.partition(), "rows", List.of(row));
                    }
                } catch (KafkaException e) {
                    workload.trouble(topic, e);
                }
            }
        }
    }

    private void copy(String member) throws InterruptedException {
        while (!workload.stopping) {
            try (Sender sender = new Sender(output, output + "-" + member); var consumer = consumer(output)) {
                // With a listener, the assignment changes only inside poll().
                consumer.subscribe(List.of(workload.options.get("topic")), new ConsumerRebalanceListener() {
                    @Override public void onPartitionsAssigned(Collection<TopicPartition> partitions) { }

                    @Override public void onPartitionsRevoked(Collection<TopicPartition> partitions) { }
                });
                copyUntilCrash(member, consumer, sender);
            } catch (KafkaException e) {
                workload.trouble(output, e);
            }
        }
    }

    private void copyUntilCrash(String member, KafkaConsumer<byte[], byte[]> consumer, Sender sender)
        throws InterruptedException {
        boolean mustRewind = false;
        while (!workload.stopping) {
            Thread.sleep(stepMs);
            try {
                sender.start();
                if (mustRewind) rewind(consumer);
                mustRewind = false;
                var batch = consumer.poll(POLL);
                var group = consumer.groupMetadata();
                if (batch.isEmpty()) continue;
                List<Long> copied = new ArrayList<>();
                batch.forEach(record -> copied.add(Workload.valueOf(record.value())));
                event("copy", "topic", output, "member", member, "values", copied);
                sender.producer.beginTransaction();
                sender.send(copied.stream().map(v -> new Entry((int) (v / 7 % workload.partitions()), v, v)).toList());
                sender.producer.sendOffsetsToTransaction(batch.nextOffsets(), group);
                if (random.nextDouble() < 0.01) return; // The offsets stay pending while the group rebalances.
                boolean commit = random.nextDouble() < 0.9;
                sender.end(commit);
                if (commit) event("copied", "topic", output, "member", member);
                mustRewind = !commit;
            } catch (KafkaException | ExecutionException | IllegalStateException e) {
                workload.trouble(output, e);
                sender.close();
                mustRewind = true;
            }
        }
    }

    private static void rewind(KafkaConsumer<byte[], byte[]> consumer) {
        consumer.committed(consumer.assignment())
            .forEach((partition, committed) -> consumer.seek(partition, committed == null ? 0 : committed.offset()));
    }
}
