import static java.nio.charset.StandardCharsets.US_ASCII;

import java.time.Duration;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The load of the benchmark suite {@code everyday}: keyed JSON of 100 to 300 bytes.
 *
 * <p>Arguments: BOOTSTRAP TOPIC PRODUCERS GROUPS RATE WARM_UP_SECONDS SECONDS [NAME=VALUE...]. A
 * rate of 0 is unlimited, and the pairs are producer settings. Each group has one member. The first
 * one commits after every poll.
 *
 * <p>It prints {@code connected}, {@code measuring}, {@code measured} and {@code finished}, at
 * which the caller reads the brokers' counters. It then waits for the end of its input, reads the
 * topic if no group has, and prints its figures as JSON. It fails if a record is refused, lost or
 * repeated.
 */
public final class Everyday {
    private static final long SECOND = 1_000_000_000L;
    /** A shorter sleep would take processor time from the brokers. */
    private static final long SLEEP_MIN = 1_000_000;
    /** How long a consumer waits for its assignment, or for a missing record. */
    private static final long PATIENCE = 60 * SECOND;
    private static final Duration POLL = Duration.ofMillis(100);

    private static final String VALUE_START = "{\"id\":1000000000,\"sent\":1000000000000,";
    private static final Digits ID = new Digits(VALUE_START.indexOf("\"id\":") + 6, 9);
    private static final Digits SENT_MICROS = new Digits(VALUE_START.indexOf("\"sent\":") + 8, 12);
    private static final List<String> WORDS = List.of(
            ("order payment refund invoice basket voucher parcel address customer account warehouse carrier express "
                    + "standard delayed confirmed cancelled returned pending shipped mobile desktop store partner")
                    .split(" "));

    private final long epoch = System.nanoTime();
    private final String bootstrap;
    private final String topic;
    private final Latencies acknowledgements = new Latencies();
    private final Latencies deliveries = new Latencies();
    private final AtomicLong acknowledged = new AtomicLong();
    private volatile long measuredFrom = Long.MAX_VALUE;
    /** The number of records, once the last one is acknowledged. */
    private volatile int total = Integer.MAX_VALUE;
    private long plainBytes;
    private double recordsPerSecond;
    private long measuredRecords;

    private Everyday(String bootstrap, String topic) {
        this.bootstrap = bootstrap;
        this.topic = topic;
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((_, error) -> fail(error));
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", args[0]));
        Stream.of(args).skip(7).map(pair -> pair.split("=", 2)).forEach(pair -> settings.put(pair[0], pair[1]));
        int[] numbers = Stream.of(args).skip(2).limit(5).mapToInt(Integer::parseInt).toArray();
        var schedule = new Schedule(numbers[2], numbers[3] * SECOND, numbers[4] * SECOND);
        new Everyday(args[0], args[1]).run(settings, numbers[0], numbers[1], schedule);
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    private long now() {
        return System.nanoTime() - epoch;
    }

    private void run(Map<String, Object> settings, int producerCount, int groupCount, Schedule schedule)
            throws Exception {
        var joined = new CountDownLatch(groupCount);
        List<Thread> groups = IntStream.range(0, groupCount)
                .mapToObj(group -> Thread.ofPlatform().start(() -> consumeInGroup(group == 0, joined)))
                .toList();
        List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
        while (producers.size() < producerCount) {
            producers.add(new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer()));
            producers.getLast().partitionsFor(topic);
        }
        var payloads = new Payloads();
        Map<TopicPartition, Long> starts = groupCount == 0 ? endOffsets() : Map.of();
        joined.await();

        IO.println("connected");
        int sent = produce(producers, payloads, schedule);
        producers.forEach(KafkaProducer::flush);
        total = sent;
        double batchBytes = producers.stream().mapToDouble(Everyday::meanBatchBytes).average().orElseThrow();
        producers.forEach(KafkaProducer::close);
        for (Thread group : groups) {
            group.join();
        }
        IO.println("finished");

        System.in.readAllBytes();
        if (groupCount == 0) {
            readBack(starts);
        }
        IO.println("""
                {"records": %s, "plain_bytes": %s, "measured_records": %s, "per_second": %s, "batch_bytes": %s, \
                "ack_p50": %s, "ack_p99": %s, "end_to_end_p99": %s}"""
                .formatted(sent, plainBytes, measuredRecords, recordsPerSecond, batchBytes,
                        acknowledgements.millisAt(0.5), acknowledgements.millisAt(0.99), deliveries.millisAt(0.99)));
    }

    /** Sends with the producers in turn, and returns the number of records. */
    private int produce(List<KafkaProducer<byte[], byte[]>> producers, Payloads payloads, Schedule schedule) {
        long start = now();
        long woken = start;
        long acknowledgedBefore = 0;
        int id = 0;
        int firstId = 0;
        for (long time = start; time - schedule.duration < measuredFrom; time = now()) {
            if (time >= start + schedule.warmUp && measuredFrom == Long.MAX_VALUE) {
                // The schedule restarts, because a cold JVM falls behind during the warm-up.
                measuredFrom = start = time;
                firstId = id;
                acknowledgedBefore = acknowledged.get();
                IO.println("measuring");
            }
            long due = schedule.rate == 0 ? time : start + (id - firstId) * SECOND / schedule.rate;
            if (due > time) {
                LockSupport.parkNanos(Math.max(due - time, SLEEP_MIN));
                woken = now();
                continue;
            }
            // A late wake-up is the generator's delay. Time in a blocked send is the broker's.
            long sentAt = Math.max(due, woken);
            byte[] key = payloads.key();
            byte[] value = payloads.value(id, sentAt);
            plainBytes += key.length + value.length;
            producers.get(id++ % producers.size()).send(new ProducerRecord<>(topic, key, value), (_, error) -> {
                if (error != null) {
                    fail(error);
                }
                acknowledged.incrementAndGet();
                measure(acknowledgements, sentAt);
            });
        }
        measuredRecords = acknowledged.get() - acknowledgedBefore;
        recordsPerSecond = (double) measuredRecords * SECOND / (now() - measuredFrom);
        IO.println("measured");
        return id;
    }

    private void measure(Latencies latencies, long sentAt) {
        if (sentAt >= measuredFrom) {
            latencies.add(now() - sentAt);
        }
    }

    private static double meanBatchBytes(KafkaProducer<?, ?> producer) {
        return producer.metrics().values().stream()
                .filter(metric -> metric.metricName().name().equals("batch-size-avg"))
                .mapToDouble(metric -> (double) metric.metricValue())
                .findAny()
                .orElseThrow();
    }

    private KafkaConsumer<byte[], byte[]> consumer(Map<String, Object> more) {
        Map<String, Object> settings = new HashMap<>(more);
        settings.put("bootstrap.servers", bootstrap);
        return new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    private void consumeInGroup(boolean commitsEveryPoll, CountDownLatch joined) {
        String group = topic + "-" + UUID.randomUUID();
        try (var consumer = consumer(Map.of("group.id", group, "enable.auto.commit", !commitsEveryPoll))) {
            consumer.subscribe(List.of(topic));
            for (long deadline = now() + PATIENCE; consumer.assignment().isEmpty(); consumer.poll(POLL)) {
                if (now() > deadline) {
                    throw new IllegalStateException("group " + group + " got no assignment");
                }
            }
            // A new group starts at the end, which it must know before the first record is sent.
            consumer.assignment().forEach(consumer::position);
            joined.countDown();
            receiveAll(consumer, records -> {
                records.forEach(record -> measure(deliveries, 1000 * SENT_MICROS.read(record.value())));
                if (commitsEveryPoll) {
                    consumer.commitSync();
                }
            });
        }
    }

    private Map<TopicPartition, Long> endOffsets() {
        try (var consumer = consumer(Map.of())) {
            var partitions = consumer.partitionsFor(topic).stream();
            return consumer.endOffsets(partitions.map(one -> new TopicPartition(topic, one.partition())).toList());
        }
    }

    private void readBack(Map<TopicPartition, Long> starts) {
        // Otherwise a fetch from finished partitions delays the others, and the close.
        try (var consumer = consumer(Map.of("fetch.max.wait.ms", 10))) {
            consumer.assign(starts.keySet());
            starts.forEach(consumer::seek);
            receiveAll(consumer, _ -> {});
        }
    }

    /** Polls until every record has arrived once. */
    private void receiveAll(
            KafkaConsumer<byte[], byte[]> consumer,
            java.util.function.Consumer<ConsumerRecords<byte[], byte[]>> process) {
        var seen = new BitSet();
        int count = 0;
        for (long progress = now(); count < total; ) {
            var records = consumer.poll(POLL);
            if (records.isEmpty()) {
                if (total != Integer.MAX_VALUE && now() - progress > PATIENCE) {
                    break;
                }
                continue;
            }
            for (var record : records) {
                int id = (int) ID.read(record.value());
                if (seen.get(id)) {
                    throw new IllegalStateException("record " + id + " was delivered twice");
                }
                seen.set(id);
            }
            count += records.count();
            process.accept(records);
            progress = now();
        }
        if (count != total || seen.nextClearBit(0) != total) {
            throw new IllegalStateException("received %d of %d records, and not number %d"
                    .formatted(count, total, seen.nextClearBit(0)));
        }
    }

    /** Records per second, and two periods in nanoseconds. */
    private record Schedule(int rate, long warmUp, long duration) {}

    /** A decimal number at a fixed place in a value. */
    private record Digits(int start, int count) {
        void write(byte[] value, long number) {
            for (int at = start + count - 1; at >= start; at--, number /= 10) {
                value[at] = (byte) ('0' + number % 10);
            }
        }

        long read(byte[] value) {
            long number = 0;
            for (int at = start; at < start + count; at++) {
                number = 10 * number + value[at] - '0';
            }
            return number;
        }
    }

    /** Prepared, because the client shares the processors with the brokers. No batch repeats a value. */
    private static final class Payloads {
        private final SplittableRandom random = new SplittableRandom(1);
        private final byte[][] keys =
                IntStream.range(0, 100_000).mapToObj(n -> ("customer-" + n).getBytes(US_ASCII)).toArray(byte[][]::new);
        private final byte[][] values = Stream.generate(this::json).limit(16_384).toArray(byte[][]::new);

        private String word() {
            return WORDS.get(random.nextInt(WORDS.size()));
        }

        private byte[] json() {
            int length = random.nextInt(100, 301);
            var text = new StringBuilder(VALUE_START)
                    .append("\"trace\":\"").append(Long.toHexString(random.nextLong()))
                    .append("\",\"cents\":").append(random.nextInt(100_000))
                    .append(",\"note\":\"");
            while (text.length() < length) {
                text.append(word()).append(' ').append(random.nextInt(1000)).append(' ');
            }
            text.setLength(length - 2);
            return text.append("\"}").toString().getBytes(US_ASCII);
        }

        byte[] key() {
            return keys[random.nextInt(keys.length)];
        }

        byte[] value(int id, long sentAt) {
            byte[] value = values[id % values.length].clone();
            ID.write(value, id);
            SENT_MICROS.write(value, sentAt / 1000);
            return value;
        }
    }

    /** A histogram whose buckets are 1% wide. */
    private static final class Latencies {
        private static final double BUCKETS_PER_E = 100;
        private final AtomicLongArray counts = new AtomicLongArray(4400);

        void add(long nanos) {
            counts.incrementAndGet((int) Math.round(BUCKETS_PER_E * Math.log(Math.max(1, nanos))));
        }

        /** Null without samples. */
        Double millisAt(double quantile) {
            double remaining = quantile * IntStream.range(0, counts.length()).mapToLong(counts::get).sum();
            for (int bucket = 0; bucket < counts.length(); bucket++) {
                remaining -= counts.get(bucket);
                if (remaining < 0) {
                    return Math.exp(bucket / BUCKETS_PER_E) / 1e6;
                }
            }
            return null;
        }
    }
}
