// Starts the image under the Node module of Testcontainers, and prints its address.
import { readFileSync } from "node:fs";
import { text } from "node:stream/consumers";
import { KafkaContainer } from "@testcontainers/kafka";

const [mode, keystore] = process.argv.slice(2);
const port = keystore ? 9096 : 9093;

let kafka = new KafkaContainer("localhost/rookery:0.5.0-kafka");
if (mode === "kraft") kafka = new KafkaContainer("localhost/rookery-kafka:8.0.0").withKraft();
if (keystore) {
  kafka.withSaslSslListener({
    port,
    sasl: { mechanism: "SCRAM-SHA-512", user: { name: "alice", password: "secret" } },
    keystore: { content: readFileSync(keystore), passphrase: "changeit" },
  });
}
// Podman 4 lists the image's port among the bindings, and the library waits for each to appear.
await using container = await kafka.withExposedPorts(9092).start();
console.log(`bootstrap ${container.getHost()}:${container.getMappedPort(port)}`);
// The test uses the container, and stops it, before it closes stdin.
await text(process.stdin);
