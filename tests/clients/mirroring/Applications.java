import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Scanner;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Runs clients in one JVM, also with older jars. applications.py describes its input and output. */
public final class Applications {
    private static final String TOPIC = "orders";
    private static final List<TopicPartition> PARTITIONS =
        IntStream.range(0, 3).mapToObj(partition -> new TopicPartition(TOPIC, partition)).toList();
    private static final Duration POLL = Duration.ofMillis(100);
    private static final Set<String> RUNNING = ConcurrentHashMap.newKeySet();

    public static void main(String[] args) {
        for (var input = new Scanner(System.in); input.hasNextLine();) {
            var words = input.nextLine().split(" ");
            if (words[1].equals("stop")) {
                RUNNING.remove(words[0]);
                continue;
            }
            var config = new HashMap<String, Object>();
            for (int i = 2; i < words.length; i++) {
                config.put(words[i].split("=")[0], words[i].split("=")[1]);
            }
            RUNNING.add(words[0]);
            new Thread(() -> run(words[0], words[1], config)).start();
        }
        System.exit(0);
    }

    private static void run(String name, String kind, Map<String, Object> config) {
        try {
            switch (kind) {
                case "produce" -> produce(name, config);
                case "consume" -> consume(name, config);
                case "share" -> Share.consume(name, config);
                default -> elect(name, config);
            }
        } catch (RuntimeException | InterruptedException | ExecutionException e) {
            fail(name, e);
        }
        System.out.println(name + " ended -");
    }

    private static void fail(String name, Throwable error) {
        System.out.println(name + " error " + (error + " " + error.getCause()).replace('\n', ' '));
    }

    private static void produce(String name, Map<String, Object> config) throws InterruptedException {
        boolean isTransactional = config.containsKey("transactional.id");
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            if (isTransactional) {
                producer.initTransactions();
            }
            for (int n = 0; RUNNING.contains(name); n++) {
                var value = name + ":" + n;
                var record = new ProducerRecord<>(TOPIC, n % PARTITIONS.size(), name, value);
                if (isTransactional) {
                    producer.beginTransaction();
                    producer.send(record);
                    producer.commitTransaction();
                    System.out.println(name + " record " + value);
                } else {
                    producer.send(record, (metadata, error) -> {
                        if (error == null) {
                            System.out.println(name + " record " + value);
                        } else {
                            fail(name, error);
                        }
                    });
                }
                Thread.sleep(POLL.toMillis());
            }
        }
    }

    private static void consume(String name, Map<String, Object> config) {
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            if (config.containsKey("group.id")) {
                consumer.subscribe(List.of(TOPIC));
            } else {
                consumer.assign(PARTITIONS);
                consumer.seekToBeginning(PARTITIONS);
            }
            while (RUNNING.contains(name)) {
                consumer.poll(POLL).forEach(record -> System.out.println(name + " record " + record.value()));
            }
        }
    }

    /** Raises the leader epochs of the topic until it is stopped. Reports each election as a record. */
    private static void elect(String name, Map<String, Object> config) throws InterruptedException, ExecutionException {
        try (var admin = Admin.create(config)) {
            for (int round = 0; RUNNING.contains(name); round++) {
                var plan = new HashMap<TopicPartition, Optional<NewPartitionReassignment>>();
                for (var partition : PARTITIONS) {
                    int first = round + partition.partition();
                    var replicas = IntStream.range(first, first + 3).mapToObj(n -> n % 3 + 1).toList();
                    plan.put(partition, Optional.of(new NewPartitionReassignment(replicas)));
                }
                admin.alterPartitionReassignments(plan).all().get();
                var results = admin.electLeaders(ElectionType.PREFERRED, plan.keySet()).partitions().get();
                if (results.values().stream().allMatch(Optional::isEmpty)) {
                    System.out.println(name + " record " + round);
                }
            }
        }
    }

    /** A class of its own, so that a JVM with an older jar never loads it. */
    private static final class Share {
        static void consume(String name, Map<String, Object> config) {
            try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
                consumer.subscribe(List.of(TOPIC));
                while (RUNNING.contains(name)) {
                    consumer.poll(POLL).forEach(record -> System.out.println(name + " record " + record.value()));
                }
            }
        }
    }
}
