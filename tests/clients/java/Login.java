import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.StringReader;
import java.net.URLDecoder;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.Scanner;
import java.util.Set;
import java.util.stream.Stream;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The `login` program of the Java client; see ../security/login.py. */
public final class Login {
    public static void main(String[] args) {
        var lines = new Scanner(System.in, UTF_8);
        while (lines.hasNextLine()) {
            var login = new HashMap<String, String>();
            for (String field : lines.nextLine().split("&")) {
                String[] parts = field.split("=", 2);
                login.put(parts[0], URLDecoder.decode(parts[1], UTF_8));
            }
            try {
                System.out.println("read " + roundTrip(login));
            } catch (Exception e) {
                System.out.println("error " + Stream.iterate(e, Objects::nonNull, Throwable::getCause).toList());
            }
        }
    }

    private static String roundTrip(Map<String, String> login) throws Exception {
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", login.get("token_url"));
        String topic = login.get("topic");
        var config = new Properties();
        config.load(new StringReader(login.get("java")));
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (int sent = 0; sent < Integer.parseInt(login.get("records")); sent++) {
                producer.send(new ProducerRecord<>(topic, topic)).get();
                Thread.sleep(100);
            }
        }
        config.putAll(Map.of("enable.auto.commit", false, "fetch.max.wait.ms", 50));
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            var partition = new TopicPartition(topic, 0);
            consumer.assign(List.of(partition));
            consumer.seek(partition, 0);
            return consumer.poll(Duration.ofSeconds(30)).iterator().next().value();
        }
    }

    private record Token(String value, Set<String> scope, long lifetimeMs, String principalName, Long startTimeMs)
        implements OAuthBearerToken {}

    /** Presents the login module's `password` option as a bearer token. */
    public static final class GivenToken implements AuthenticateCallbackHandler {
        private String token;

        @Override
        public void configure(Map<String, ?> config, String mechanism, List<AppConfigurationEntry> modules) {
            token = (String) modules.get(0).getOptions().get("password");
        }

        @Override
        public void handle(Callback[] callbacks) throws UnsupportedCallbackException {
            if (!(callbacks[0] instanceof OAuthBearerTokenCallback callback)) {
                throw new UnsupportedCallbackException(callbacks[0]);
            }
            callback.token(new Token(token, Set.of(), System.currentTimeMillis() + 600_000, "client", null));
        }

        @Override
        public void close() {}
    }
}
