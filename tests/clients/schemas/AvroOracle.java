import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.stream.Collectors;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/**
 * Reads lines of a reader's and a writer's schema, separated by a tab. Prints three columns for
 * each: both schemas as Java spells them (empty if invalid), and the rules that the pair breaks.
 */
public class AvroOracle {
    public static void main(String[] args) throws IOException {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] texts = line.split("\t");
            try {
                Schema reader = parse(texts[0]);
                Schema writer = parse(texts[1]);
                String rules = reader == null || writer == null ? "" : brokenRules(reader, writer);
                System.out.printf("%s\t%s\t%s%n", reader == null ? "" : reader, writer == null ? "" : writer, rules);
            } catch (AvroRuntimeException undecided) {
                System.out.println("\t\tUNDECIDED");
            }
        }
    }

    private static Schema parse(String text) {
        try {
            return new Schema.Parser().setValidateDefaults(false).parse(text);
        } catch (RuntimeException error) {
            // The library fails on a default that contains its own record, which can be valid.
            if ("Schema fields not set yet".equals(error.getMessage())) {
                throw error;
            }
            return null;
        }
    }

    /** Throws if a field's aliases match several of the writer's fields. */
    private static String brokenRules(Schema reader, Schema writer) {
        return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult().getIncompatibilities()
                .stream().map(found -> found.getType().name()).collect(Collectors.joining(" "));
    }
}
