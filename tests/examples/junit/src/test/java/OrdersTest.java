import static org.junit.jupiter.api.Assertions.*;

import java.util.Map;
import java.util.regex.Pattern;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.*;

class OrdersTest {
    static Process broker;
    static String bootstrap;

    @BeforeAll
    static void start() throws Exception {
        var command = new ProcessBuilder("rookery", "server", "--ephemeral");
        broker = command.redirectError(ProcessBuilder.Redirect.INHERIT).start();
        var line = broker.inputReader().readLine();
        assertNotNull(line, "Rookery did not start: see its error above");
        bootstrap = Pattern.compile("\"bootstrap\":\"(.+?)\"").matcher(line).results().findFirst().get().group(1);
    }

    @AfterAll
    static void stop() throws Exception {
        broker.destroy();
        broker.waitFor();
    }

    @Test
    void anOrderIsWritten() throws Exception {
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(Map.of("bootstrap.servers", bootstrap), text, text)) {
            assertEquals(0, producer.send(new ProducerRecord<>("orders", "book")).get().offset());
        }
    }
}
