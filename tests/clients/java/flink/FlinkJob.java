import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Scanner;
import org.apache.flink.api.common.JobID;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.runtime.execution.ExecutionState;
import org.apache.flink.runtime.executiongraph.AccessExecutionGraph;
import org.apache.flink.runtime.jobgraph.JobGraph;
import org.apache.flink.runtime.jobgraph.SavepointRestoreSettings;
import org.apache.flink.runtime.minicluster.MiniCluster;
import org.apache.flink.runtime.minicluster.MiniClusterConfiguration;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.kafka.clients.producer.ProducerRecord;

/**
 * `FlinkJob NAME [SNAPSHOT]` runs a job in a mini cluster, for exactly_once/flink.py.
 *
 * <p>The job reads values `KEY AMOUNT` from NAME-in, and writes each key's running total to
 * NAME-out exactly once. It prints `started` or `restored SNAPSHOT`. For each line `checkpoint` or
 * `savepoint` on stdin, it takes one and prints its URI. If the job fails, it prints `error CAUSE`.
 */
public class FlinkJob {
    private static final int PARALLELISM = 2;
    private static final String LOOPBACK = "127.0.0.1";

    public static void main(String[] args) {
        try {
            run(args);
            System.exit(0);
        } catch (Exception error) {
            fail(error);
        }
    }

    private static void run(String[] args) throws Exception {
        String snapshots = "file://" + System.getenv("SCRATCH") + "/" + args[0];
        Configuration config = config(snapshots);
        JobGraph graph = graph(args[0], config);
        if (args.length > 1) {
            graph.setSavepointRestoreSettings(SavepointRestoreSettings.forPath(args[1]));
        }
        MiniCluster cluster = new MiniCluster(new MiniClusterConfiguration.Builder()
            .setConfiguration(config)
            .setCommonBindAddress(LOOPBACK)
            .withRandomPorts()
            .setNumSlotsPerTaskManager(PARALLELISM)
            .build());
        cluster.start();
        JobID job = cluster.submitJob(graph).get().getJobID();
        cluster.requestJobResult(job).thenAccept(result -> result.getSerializedThrowable().ifPresent(FlinkJob::fail));
        while (!isRunning(cluster.getExecutionGraph(job).get())) {
            Thread.sleep(100);
        }
        var restored = cluster.getExecutionGraph(job).get().getCheckpointStatsSnapshot().getLatestRestoredCheckpoint();
        System.out.println(restored == null ? "started" : "restored " + restored.getExternalPath());

        Scanner commands = new Scanner(System.in);
        while (commands.hasNextLine()) {
            var snapshot = commands.nextLine().equals("savepoint")
                ? cluster.triggerSavepoint(job, snapshots, false, SavepointFormatType.CANONICAL)
                : cluster.triggerCheckpoint(job);
            System.out.println(snapshot.get());
        }
    }

    private static Configuration config(String snapshots) {
        Configuration config = new Configuration();
        for (String key : List.of("rest.address", "rest.bind-address", "jobmanager.rpc.address",
                "jobmanager.bind-host", "taskmanager.host", "taskmanager.bind-host")) {
            config.setString(key, LOOPBACK);
        }
        config.setString("security.delegation.tokens.enabled", "false");
        config.setString("execution.checkpointing.dir", snapshots);
        // Only stdin triggers checkpoints.
        config.setString("execution.checkpointing.interval", "10000 d");
        // A restart would hide an error from the broker.
        config.setString("restart-strategy.type", "none");
        return config;
    }

    private static JobGraph graph(String name, Configuration config) {
        KafkaSource<String> source = KafkaSource.<String>builder()
            .setBootstrapServers(System.getenv("BOOTSTRAP"))
            .setTopics(name + "-in")
            .setGroupId(name)
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        KafkaSink<String> sink = KafkaSink.<String>builder()
            .setBootstrapServers(System.getenv("BOOTSTRAP"))
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix(name)
            // Flink's default of an hour exceeds transaction.max.timeout.ms, as it does on Kafka.
            .setProperty("transaction.timeout.ms", "900000")
            .setRecordSerializer((total, context, timestamp) ->
                new ProducerRecord<>(name + "-out", bytes(key(total)), bytes(amount(total))))
            .build();
        StreamExecutionEnvironment environment = new StreamExecutionEnvironment(config).setParallelism(PARALLELISM);
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "amounts")
            .keyBy(FlinkJob::key)
            .reduce((total, next) -> key(total) + " " + (amount(total) + amount(next)))
            .sinkTo(sink);
        return environment.getStreamGraph().getJobGraph();
    }

    private static boolean isRunning(AccessExecutionGraph graph) {
        for (var task : graph.getAllExecutionVertices()) {
            if (task.getExecutionState() != ExecutionState.RUNNING) {
                return false;
            }
        }
        return graph.getAllExecutionVertices().iterator().hasNext();
    }

    private static String key(String value) {
        return value.split(" ")[0];
    }

    private static long amount(String value) {
        return Long.parseLong(value.split(" ")[1]);
    }

    private static byte[] bytes(Object value) {
        return value.toString().getBytes(StandardCharsets.UTF_8);
    }

    private static void fail(Throwable error) {
        while (error.getCause() != null) {
            error = error.getCause();
        }
        System.out.println("error " + error);
        Runtime.getRuntime().halt(1);
    }
}
