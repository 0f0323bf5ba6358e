import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.StandbyUpdateListener;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.processor.TaskId;
import org.apache.kafka.streams.state.KeyValueStore;

/**
 * The Kafka Streams application that StreamsExactlyOnce starts and kills. It joins orders with
 * their payments and their account's region, and keeps a running balance for each account.
 *
 * <p>Arguments are Streams configs, as KEY=VALUE. It prints its status as lines of NAME=NUMBER. A
 * line on stdin makes it hang in the middle of a transaction; the end of stdin closes it.
 */
public final class StreamsLedger {
    static final String STORE = "balance";
    private static final AtomicLong restored = new AtomicLong();
    private static volatile boolean hang;

    private static Topology topology(String id) {
        StreamsBuilder builder = new StreamsBuilder();
        Duration day = Duration.ofDays(1);
        KStream<String, String> paid = builder.<String, String>stream(id + "-orders")
            .join(builder.<String, String>stream(id + "-payments"),
                (order, account, amount) -> order + "," + account + "," + amount,
                JoinWindows.ofTimeDifferenceAndGrace(day, day))
            .selectKey((order, row) -> row.split(",")[1])
            .join(builder.<String, String>table(id + "-regions"), (row, region) -> row + "," + region);
        paid.to(id + "-paid");
        var store = Materialized.<String, String, KeyValueStore<Bytes, byte[]>>as(STORE).withLoggingEnabled(
            Map.of("max.compaction.lag.ms", "1000", "min.cleanable.dirty.ratio", "0.01"));
        KStream<String, String> balances = paid.groupByKey()
            .aggregate(() -> "0", (account, row, sum) -> "" + (Long.parseLong(sum) + amount(row)), store)
            .toStream();
        balances.to(id + "-balances");
        balances.foreach((account, balance) -> {
            if (hang) System.out.println("hanging=1");
            while (hang) LockSupport.park();
        });
        return builder.build();
    }

    static long amount(String row) {
        return Long.parseLong(row.split(",")[2]);
    }

    /** Counts the changelog records that active and standby tasks load into the balance store. */
    private static final class RestoreCounter implements StateRestoreListener, StandbyUpdateListener {
        @Override
        public void onRestoreStart(TopicPartition partition, String store, long start, long end) {}

        @Override
        public void onBatchRestored(TopicPartition partition, String store, long end, long records) {
            if (store.equals(STORE)) System.out.println("restored=" + restored.addAndGet(records));
        }

        @Override
        public void onRestoreEnd(TopicPartition partition, String store, long records) {}

        @Override
        public void onUpdateStart(TopicPartition partition, String store, long start) {}

        @Override
        public void onBatchLoaded(TopicPartition partition, String store, TaskId task, long end, long records,
                long logEnd) {
            onBatchRestored(partition, store, end, records);
        }

        @Override
        public void onUpdateSuspended(TopicPartition partition, String store, long at, long end, SuspendReason why) {}
    }

    private static void printStatus(KafkaStreams streams) {
        while (true) {
            LockSupport.parkNanos(Duration.ofMillis(200).toNanos());
            if (streams.state() != KafkaStreams.State.RUNNING) continue;
            var threads = streams.metadataForLocalThreads();
            System.out.println("standbys=" + threads.stream().mapToInt(t -> t.standbyTasks().size()).sum());
            // The hosts that an interactive query for a balance can be routed to.
            System.out.println("hosts=" + streams.streamsMetadataForStore(STORE).stream()
                .filter(host -> host.stateStoreNames().contains(STORE)).count());
        }
    }

    public static void main(String[] args) throws Exception {
        Properties config = new Properties();
        config.put("bootstrap.servers", System.getenv("BOOTSTRAP"));
        config.put("processing.guarantee", "exactly_once_v2");
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        config.put("replication.factor", 3);
        config.put("commit.interval.ms", 500);
        // Without a cache every order yields one balance, so the output can be compared exactly.
        config.put("statestore.cache.max.bytes", 0);
        for (String arg : args) config.put(arg.split("=", 2)[0], arg.split("=", 2)[1]);
        KafkaStreams streams = new KafkaStreams(topology(config.getProperty("application.id")), config);
        streams.setGlobalStateRestoreListener(new RestoreCounter());
        streams.setStandbyUpdateListener(new RestoreCounter());
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.ERROR) Runtime.getRuntime().halt(1);
        });
        streams.start();
        new Thread(() -> printStatus(streams)).start();
        var commands = new BufferedReader(new InputStreamReader(System.in));
        while (commands.readLine() != null) hang = true;
        System.exit(streams.close(Duration.ofSeconds(60)) ? 0 : 1);
    }
}
