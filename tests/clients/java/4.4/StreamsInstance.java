import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;

/** One process of StreamsLedger. */
final class StreamsInstance {
    private final Path directory;
    private final Process process;

    StreamsInstance(String application, int number, List<String> config) throws IOException {
        directory = Files.createDirectories(Path.of(System.getenv("SCRATCH"), application, "" + number));
        List<String> command = new ArrayList<>(List.of("java", "-Xmx256M", "-XX:+UseSerialGC",
            "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.showDateTime=true",
            // RocksDB extracts its library there, and a killed process does not delete it.
            "-Djava.io.tmpdir=" + directory,
            "-cp", System.getProperty("java.class.path"), "StreamsLedger", "application.id=" + application,
            "state.dir=" + directory.resolve("state"), "application.server=instance-" + number + ".invalid:1"));
        command.addAll(config);
        process = new ProcessBuilder(command).redirectOutput(directory.resolve("status").toFile())
            .redirectError(directory.resolve("log").toFile()).start();
    }

    /** The latest value that the process printed for this name, or 0. */
    long status(String name) throws Exception {
        expectAlive();
        return Files.readAllLines(directory.resolve("status")).stream().filter(line -> line.matches(name + "=\\d+"))
            .mapToLong(line -> Long.parseLong(line.split("=")[1])).reduce(0, (earlier, later) -> later);
    }

    void expectAlive() throws Exception {
        if (!process.isAlive()) throw new Checks.Failure("an instance exited: " + lastException());
    }

    /** Returns when the process hangs with output that it has not committed. */
    void hangInTransaction(int seconds) throws Exception {
        process.getOutputStream().write('\n');
        process.getOutputStream().flush();
        Checks.waitFor(seconds, "an open transaction", () -> status("hanging") == 1);
    }

    /** Sends SIGKILL. */
    void kill() throws InterruptedException {
        process.destroyForcibly().waitFor();
    }

    void close() throws Exception {
        process.getOutputStream().close();
        if (process.waitFor() != 0) throw new Checks.Failure("an instance did not close: " + lastException());
    }

    private String lastException() throws IOException {
        return Files.readAllLines(directory.resolve("log")).stream()
            .filter(line -> line.contains("Exception") && !line.startsWith("\t")).reduce("", (earlier, later) -> later);
    }
}
