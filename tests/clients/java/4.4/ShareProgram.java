import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Scanner;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The `share` program of the Java client; see ../../queues/consumers.py. */
public final class ShareProgram {
    static final Duration POLL = Duration.ofMillis(200);

    public static void main(String[] args) {
        Map<String, Member> members = new HashMap<>();
        var input = new Scanner(System.in, UTF_8);
        while (input.hasNextLine()) {
            var words = List.of(input.nextLine().split(" "));
            var member = members.computeIfAbsent(words.get(0), id -> new Member(args[1] + "-" + id));
            member.thread.execute(() -> member.respond(words.get(0), words.get(1), words.subList(2, words.size())));
        }
        System.exit(0);
    }

    static KafkaShareConsumer<String, String> subscribe(String group, String topic, Map<String, String> more) {
        var config = Checks.properties("group.id", group);
        config.putAll(more);
        var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    static void commit(KafkaShareConsumer<?, ?> consumer) {
        for (var error : consumer.commitSync().values()) {
            if (error.isPresent()) throw error.get();
        }
    }

    private static String show(ConsumerRecord<String, String> record) {
        return record.offset() + ":" + record.deliveryCount().orElseThrow() + ":" + record.key() + ":"
            + Objects.toString(record.value(), "NULL");
    }

    private static final class Member {
        private final Executor thread = Executors.newSingleThreadExecutor();
        private final List<ConsumerRecord<String, String>> held = new ArrayList<>();
        private final String clientId;
        private KafkaShareConsumer<String, String> consumer;

        Member(String clientId) {
            this.clientId = clientId;
        }

        void respond(String id, String command, List<String> arguments) {
            try {
                System.out.println(id + " ok " + execute(command, arguments));
            } catch (RuntimeException e) {
                System.out.println(id + " error " + Errors.forException(e) + " " + e.toString().replace('\n', ' '));
            }
        }

        private String execute(String command, List<String> arguments) {
            switch (command) {
                case "open" -> consumer = subscribe(arguments.get(0), arguments.get(1), Map.of(
                    "client.id", clientId, "share.acknowledgement.mode", arguments.get(2),
                    "share.acquire.mode", arguments.get(3), "max.poll.records", arguments.get(4)));
                case "poll" -> {
                    poll(Duration.ofMillis(Long.parseLong(arguments.get(0))));
                    return held.stream().map(ShareProgram::show).collect(Collectors.joining(" "));
                }
                case "ack" -> acknowledge(arguments);
                case "close" -> consumer.close();
                default -> throw new IllegalArgumentException(command);
            }
            return "";
        }

        private void poll(Duration timeout) {
            held.clear();
            consumer.poll(timeout).forEach(held::add);
        }

        private void acknowledge(List<String> kinds) {
            for (int i = 0; i < kinds.size(); i++) {
                consumer.acknowledge(held.get(i), AcknowledgeType.valueOf(kinds.get(i).toUpperCase(Locale.ROOT)));
            }
            commit(consumer);
            if (kinds.contains("renew")) {
                // A renewed record can be acknowledged again only after a poll has returned it.
                do poll(POLL); while (held.isEmpty());
            }
        }
    }
}
