import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.ConsumerPartitionAssignor;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.Cluster;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Runs many consumers in one JVM. members.py describes its input and output. */
public final class Members {
    private static final Map<String, String> MODES = new ConcurrentHashMap<>();

    public static void main(String[] args) {
        for (var input = new Scanner(System.in); input.hasNextLine();) {
            var words = input.nextLine().split(" ");
            if (MODES.put(words[0], words[1]) != null) {
                continue;
            }
            var config = new HashMap<String, Object>();
            for (int i = 3; i < words.length; i++) {
                config.put(words[i].split("=")[0], words[i].split("=")[1]);
            }
            var thread = new Thread(() -> run(words[0], List.of(words[2].split(",")), config));
            thread.setContextClassLoader(Members.class.getClassLoader());
            thread.start();
        }
        System.exit(0);
    }

    private static void run(String name, List<String> topics, Map<String, Object> config) {
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(topics, new ConsumerRebalanceListener() {
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                    System.out.println(name + " assigned " + partitions.size());
                }

                public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                    System.out.println(name + " revoked " + partitions.size());
                }
            });
            var processed = new HashMap<TopicPartition, OffsetAndMetadata>();
            for (String mode; !(mode = MODES.get(name)).equals("close");) {
                if (mode.equals("hang")) {
                    Thread.sleep(100);
                    continue;
                }
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    var partition = new TopicPartition(record.topic(), record.partition());
                    processed.put(partition, new OffsetAndMetadata(record.offset() + 1));
                    System.out.println(name + " read " + record.value());
                }
                if (mode.equals("commit") && !processed.isEmpty()) {
                    consumer.commitAsync(Map.copyOf(processed), (offsets, error) -> System.out.println(
                        name + " commit " + (error == null ? "ok" : error.getClass().getSimpleName())));
                } else if (mode.equals("rejoin") && !consumer.assignment().isEmpty()) {
                    consumer.enforceRebalance();
                }
            }
        } catch (RuntimeException | InterruptedException e) {
            System.out.println(name + " error " + e);
        }
    }

    /** Ignores the metadata: assigns partition 0 of each topic, unless its name has "ignored". */
    public static final class FixedAssignor implements ConsumerPartitionAssignor {
        public String name() {
            return "fixed";
        }

        public GroupAssignment assign(Cluster cluster, GroupSubscription group) {
            var assignments = new HashMap<String, Assignment>();
            group.groupSubscription().forEach((member, subscription) -> {
                var topics = subscription.topics().stream().filter(topic -> !topic.contains("ignored"));
                var partitions = topics.map(topic -> new TopicPartition(topic, 0)).toList();
                assignments.put(member, new Assignment(new ArrayList<>(partitions)));
            });
            return new GroupAssignment(assignments);
        }
    }
}
