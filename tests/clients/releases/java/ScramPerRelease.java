import java.security.NoSuchAlgorithmException;
import java.security.Provider;
import java.security.Security;
import java.util.List;

/**
 * Makes each release log in with its own SCRAM code. Security providers are global, so otherwise
 * all releases would use the code of the first one that registers.
 */
final class ScramPerRelease extends Provider {
    private static final String FACTORY =
        "org.apache.kafka.common.security.scram.internals.ScramSaslClient$ScramSaslClientFactory";

    static void install() {
        Security.insertProviderAt(new ScramPerRelease(), 1);
    }

    private ScramPerRelease() {
        super("ScramPerRelease", "1", "SCRAM from the thread's context class loader");
        for (String mechanism : List.of("SCRAM-SHA-256", "SCRAM-SHA-512")) {
            putService(new Service(this, "SaslClientFactory", mechanism, FACTORY, null, null) {
                @Override
                public Object newInstance(Object parameter) throws NoSuchAlgorithmException {
                    try {
                        var loader = Thread.currentThread().getContextClassLoader();
                        return loader.loadClass(FACTORY).getConstructor().newInstance();
                    } catch (ReflectiveOperationException e) {
                        throw new NoSuchAlgorithmException(e);
                    }
                }
            });
        }
    }
}
