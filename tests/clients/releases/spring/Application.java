package releases;

import java.util.concurrent.CountDownLatch;
import org.apache.kafka.clients.admin.NewTopic;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.annotation.Bean;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;

/** The program of Spring Boot; see ../__main__.py. Its listener commits offsets in transactions. */
@SpringBootApplication
public class Application {
    private final CountDownLatch readLast = new CountDownLatch(1);

    public static void main(String[] args) {
        var application = new SpringApplicationBuilder(Application.class).properties(
            "logging.level.root=off",
            "spring.main.banner-mode=off",
            "spring.kafka.bootstrap-servers=${BOOTSTRAP}",
            "spring.kafka.admin.fail-fast=true",
            "spring.kafka.template.default-topic=${check.name}",
            "spring.kafka.producer.transaction-id-prefix=${check.name}-",
            "spring.kafka.consumer.auto-offset-reset=earliest",
            "spring.kafka.consumer.isolation-level=read_committed");
        try {
            application.run("--check.name=" + args[0]).close();
        } catch (RuntimeException e) {
            System.err.println(e + ": " + NestedExceptionUtils.getMostSpecificCause(e));
            System.exit(1);
        }
    }

    @Bean
    NewTopic topic(@Value("${check.name}") String name) {
        return new NewTopic(name, 1, (short) 3);
    }

    @Bean
    ApplicationRunner write(KafkaTemplate<String, String> template) {
        return arguments -> {
            template.setAllowNonTransactional(true);
            template.sendDefault("first").join();
            try {
                template.executeInTransaction(transaction -> {
                    transaction.sendDefault("aborted").join();
                    throw new Rollback();
                });
            } catch (Rollback expected) {
                // The template has aborted the transaction.
            }
            template.executeInTransaction(transaction -> transaction.sendDefault("last"));
            readLast.await();
        };
    }

    @KafkaListener(topics = "${check.name}", groupId = "${check.name}")
    void read(String value) {
        System.out.println(value);
        if (value.equals("last")) {
            readLast.countDown();
        }
    }

    private static final class Rollback extends RuntimeException {}
}
