import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;

/**
 * Runs StreamsLedger under exactly_once_v2 and a steady feed, on one group protocol.
 *
 * <ol>
 * <li>Of two instances, one is killed in a transaction, together with the group's coordinator.
 * <li>The other is killed in a transaction, together with that transaction's coordinator.
 * <li>A third starts without local state, and restores the balances from a compacted changelog.
 * </ol>
 *
 * <p>A read_committed consumer must then see every order once, and every running balance in order.
 */
final class StreamsExactlyOnce {
    static final int PARTITIONS = 2;
    private static final int ACCOUNTS = 20;
    private static final int WAIT_SECONDS = 180;

    final String id;
    private final String protocol;
    private final List<StreamsInstance> running = new ArrayList<>();
    private final Set<String> expected = ConcurrentHashMap.newKeySet();
    private volatile boolean feeding = true;

    StreamsExactlyOnce(String protocol) {
        this.protocol = protocol;
        id = "ledger-" + protocol;
    }

    /** Calls {@code whileStable} when two instances share the work. */
    void run(Runnable whileStable) throws Exception {
        for (String topic : List.of("orders", "payments", "regions", "paid", "balances")) {
            Checks.create(id + "-" + topic, PARTITIONS, 3, Map.of("min.insync.replicas", "2"));
        }
        List<String> config = configure();
        CompletableFuture<Void> feed = CompletableFuture.runAsync(this::feed);
        try {
            StreamsInstance first = start(1, config);
            StreamsInstance second = start(2, config);
            for (StreamsInstance instance : running) {
                waitFor("standby tasks, and two hosts for queries",
                    () -> instance.status("standbys") > 0 && instance.status("hosts") == 2);
            }
            waitForOutput();
            whileStable.run();

            int groupCoordinator = groupCoordinator();
            first.hangInTransaction(WAIT_SECONDS);
            killTogether(first, groupCoordinator, this::waitForOutput);

            second.hangInTransaction(WAIT_SECONDS);
            killTogether(second, transactionCoordinator(), () -> restoreFromCompactedChangelog(config));

            feeding = false;
            feed.get();
            waitForOutput();
            running.remove(0).close();
            compareOutput();
        } finally {
            feeding = false;
            for (StreamsInstance instance : running) instance.kill();
        }
    }

    /** Asks for one standby: a client config on the classic protocol, else a group config. */
    private List<String> configure() throws Exception {
        if (protocol.equals("classic")) {
            // With a lower acceptable lag, an instance that starts late gets only warm-up tasks.
            return List.of("group.protocol=classic", "num.standby.replicas=1", "session.timeout.ms=10000",
                "acceptable.recovery.lag=1000000");
        }
        var set = new AlterConfigOp(new ConfigEntry("streams.num.standby.replicas", "1"), AlterConfigOp.OpType.SET);
        var group = new ConfigResource(ConfigResource.Type.GROUP, id);
        Checks.admin.incrementalAlterConfigs(Map.of(group, List.of(set))).all().get();
        return List.of("group.protocol=streams");
    }

    private StreamsInstance start(int number, List<String> config) throws Exception {
        StreamsInstance instance = new StreamsInstance(id, number, config);
        running.add(instance);
        return instance;
    }

    /**
     * Half of the accounts order only at the start and at the end. Their last balance is right only
     * if compaction kept their old changelog record.
     */
    private void feed() {
        try (var producer = Checks.producer("acks", "all", "linger.ms", 200)) {
            for (int n = 0; n < ACCOUNTS; n++) send(producer, "regions", "account-" + n, "region-" + n % 3);
            producer.flush();
            for (int n = 0; n < 10 * ACCOUNTS; n++) order(producer, n % ACCOUNTS);
            for (int n = 0; feeding; n++) {
                order(producer, n % (ACCOUNTS / 2));
                LockSupport.parkNanos(Duration.ofMillis(40).toNanos());
            }
            for (int n = 0; n < ACCOUNTS; n++) order(producer, n);
        }
    }

    private void order(KafkaProducer<byte[], byte[]> producer, int account) {
        int number = expected.size() + 1;
        send(producer, "orders", "order-" + number, "account-" + account);
        send(producer, "payments", "order-" + number, "" + number);
        expected.add("order-" + number + ",account-" + account + "," + number + ",region-" + account % 3);
    }

    private void send(KafkaProducer<byte[], byte[]> producer, String topic, String key, String value) {
        producer.send(new ProducerRecord<>(id + "-" + topic, key.getBytes(), value.getBytes()));
    }

    private int groupCoordinator() throws Exception {
        return protocol.equals("classic")
            ? Checks.admin.describeClassicGroups(Set.of(id)).all().get().get(id).coordinator().id()
            : Checks.admin.describeStreamsGroups(Set.of(id)).all().get().get(id).coordinator().id();
    }

    private List<String> openTransactions() throws Exception {
        return Checks.admin.listTransactions().all().get().stream()
            .filter(listing -> listing.state() == TransactionState.ONGOING)
            .map(listing -> listing.transactionalId()).filter(name -> name.startsWith(id)).toList();
    }

    private int transactionCoordinator() throws Exception {
        List<String> open = new ArrayList<>();
        waitFor("an open transaction", () -> open.addAll(openTransactions()));
        return Checks.admin.describeTransactions(open).description(open.get(0)).get().coordinatorId();
    }

    private void killTogether(StreamsInstance instance, int broker, Checks.Check whileDown) throws Exception {
        waitFor("uncommitted output", () -> uncommittedRecords() > 0);
        running.remove(instance);
        instance.kill();
        Checks.command("KILL_NODE", broker);
        try {
            whileDown.run();
        } finally {
            Checks.command("START_NODE", broker);
        }
        waitFor("all replicas in sync", () -> Checks.inSync(id + "-paid", PARTITIONS));
    }

    private void restoreFromCompactedChangelog(List<String> config) throws Exception {
        int updates = committed("balances").size();
        waitFor("compaction", () -> committed(StreamsLedger.STORE + "-changelog").size() < updates / 2);
        StreamsInstance third = start(3, config);
        waitForOutput();
        long restored = third.status("restored");
        String summary = protocol + ": restored " + updates + " updates from " + restored + " changelog records";
        System.out.println(summary);
        Checks.expect(restored >= ACCOUNTS && restored < updates, summary);
    }

    private void waitFor(String what, Checks.Condition condition) throws Exception {
        Checks.waitFor(WAIT_SECONDS, what, () -> {
            for (StreamsInstance instance : running) instance.expectAlive();
            return condition.holds();
        });
    }

    /** Waits until every order that was fed so far is in the committed output. */
    private void waitForOutput() throws Exception {
        Set<String> missing = new HashSet<>(expected);
        try (var consumer = Checks.consumer("isolation.level", "read_committed")) {
            consumer.assign(partitions("paid"));
            waitFor("the output of " + missing.size() + " orders", () -> {
                consumer.poll(Duration.ofMillis(200)).forEach(record -> missing.remove(new String(record.value())));
                return missing.isEmpty();
            });
        }
    }

    private void compareOutput() throws Exception {
        waitFor("the end of all transactions", () -> openTransactions().isEmpty());
        Set<String> missing = new HashSet<>(expected);
        Map<String, Long> sums = new HashMap<>();
        List<Map.Entry<String, String>> paid = committed("paid");
        List<Map.Entry<String, String>> balances = committed("balances");
        Checks.expect(paid.size() == balances.size(), paid.size() + " orders, but " + balances.size() + " balances");
        for (int i = 0; i < paid.size(); i++) {
            String account = paid.get(i).getKey();
            String row = paid.get(i).getValue();
            Checks.expect(missing.remove(row), "duplicate or wrong output: " + row);
            var balance = Map.entry(account, "" + sums.merge(account, StreamsLedger.amount(row), Long::sum));
            Checks.expect(balances.get(i).equals(balance), "expected " + balance + ", got " + balances.get(i));
        }
        Checks.expect(missing.isEmpty(), "lost output: " + missing);
        int aborted = uncommittedRecords();
        System.out.println(protocol + ": " + paid.size() + " committed and " + aborted + " aborted orders");
        Checks.expect(aborted > 0, "the kills aborted no output");
    }

    private int uncommittedRecords() throws Exception {
        return read("paid", "read_uncommitted").size() - committed("paid").size();
    }

    private List<Map.Entry<String, String>> committed(String topic) throws Exception {
        return read(topic, "read_committed");
    }

    /** The records of a topic, sorted by key. Records with the same key stay in log order. */
    private List<Map.Entry<String, String>> read(String topic, String isolation) throws Exception {
        List<Map.Entry<String, String>> records = new ArrayList<>();
        try (var consumer = Checks.consumer("isolation.level", isolation, "max.poll.records", 100_000)) {
            consumer.assign(partitions(topic));
            Map<TopicPartition, Long> ends = consumer.endOffsets(consumer.assignment());
            waitFor("the end of " + topic, () -> {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    records.add(Map.entry(new String(record.key()), new String(record.value())));
                }
                return ends.entrySet().stream().allMatch(end -> consumer.position(end.getKey()) >= end.getValue());
            });
        }
        records.sort(Map.Entry.comparingByKey());
        return records;
    }

    private List<TopicPartition> partitions(String topic) {
        return IntStream.range(0, PARTITIONS).mapToObj(index -> new TopicPartition(id + "-" + topic, index)).toList();
    }
}
