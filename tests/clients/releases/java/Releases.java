import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.concurrent.Executors;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;

/** Runs ReleaseChecks with a class loader per kafka-clients jar. Usage: Releases FOLDER VERSION... */
public final class Releases {
    /** The checks mostly wait for rebalances, so several releases run at once. */
    private static final int PARALLEL = 6;
    private static final int SECONDS_PER_RELEASE = 120;

    public static void main(String[] args) throws InterruptedException {
        ScramPerRelease.install();
        var pool = Executors.newFixedThreadPool(PARALLEL);
        Arrays.stream(args).skip(1).forEach(version -> pool.execute(() -> check(Path.of(args[0]), version)));
        pool.shutdown();
        // A failed client can leave threads behind.
        System.exit(pool.awaitTermination(1, TimeUnit.HOURS) ? 0 : 1);
    }

    private static void check(Path folder, String version) {
        var task = new FutureTask<>(() -> {
            URL checks = folder.resolve("checks").toUri().toURL();
            URL jar = folder.resolve("jars/kafka-clients-" + version + ".jar").toUri().toURL();
            var loader = new URLClassLoader(new URL[] {checks, jar});
            // Kafka and JAAS load the classes that a config names through this loader.
            Thread.currentThread().setContextClassLoader(loader);
            var release = loader.loadClass("ReleaseChecks").getConstructor(String.class).newInstance(version);
            ((Runnable) release).run();
            return null;
        });
        new Thread(task, version).start();
        try {
            task.get(SECONDS_PER_RELEASE, TimeUnit.SECONDS);
        } catch (Exception e) {
            System.out.println("not ok " + version + ": " + e);
            e.printStackTrace();
            task.cancel(true);
        }
    }
}
