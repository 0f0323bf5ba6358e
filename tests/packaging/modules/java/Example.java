import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image under a Java module of Testcontainers, and produces and consumes a record. */
public class Example {
    public static void main(String[] arguments) throws Exception {
        switch (arguments[0]) {
            case "apache" -> apache();
            case "confluent" -> confluent();
            case "legacy" -> legacy("localhost/rookery:0.5.0-kafka", false);
            case "legacy-kraft" -> legacy("localhost/rookery-kafka:8.0.0", true);
            default -> throw new IllegalArgumentException(arguments[0]);
        }
    }

    static void apache() throws Exception {
        var image = DockerImageName.parse("localhost/rookery:0.5.0-kafka").asCompatibleSubstituteFor("apache/kafka");
        try (var kafka = new KafkaContainer(image)) {
            kafka.start();
            roundTrip(kafka.getBootstrapServers());
        }
    }

    static void confluent() throws Exception {
        try (var kafka = new ConfluentKafkaContainer(asConfluent("localhost/rookery:0.5.0-kafka"))) {
            kafka.start();
            roundTrip(kafka.getBootstrapServers());
        }
    }

    @SuppressWarnings("deprecation")
    static void legacy(String image, boolean kraft) throws Exception {
        try (var kafka = new org.testcontainers.containers.KafkaContainer(asConfluent(image))) {
            (kraft ? kafka.withKraft() : kafka).start();
            roundTrip(kafka.getBootstrapServers());
        }
    }

    static DockerImageName asConfluent(String image) {
        return DockerImageName.parse(image).asCompatibleSubstituteFor("confluentinc/cp-kafka");
    }

    static void roundTrip(String bootstrap) throws Exception {
        Map<String, Object> producing = Map.of("bootstrap.servers", bootstrap);
        try (var producer = new KafkaProducer<>(producing, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("orders", "one")).get();
        }
        Map<String, Object> consuming =
                Map.of("bootstrap.servers", bootstrap, "group.id", "billing", "auto.offset.reset", "earliest");
        String value;
        try (var consumer = new KafkaConsumer<>(consuming, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            value = consumer.poll(Duration.ofSeconds(60)).iterator().next().value();
        }
        System.out.println("consumed " + value);
        // The test stops the container meanwhile.
        System.in.readAllBytes();
    }
}
