import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;

/** Checks kafka-streams-groups on the group of StreamsExactlyOnce. */
final class StreamsGroupsTool {
    /** While two instances run. */
    static void checkDescribe(String group) throws Exception {
        expect(group + " +Stable", "--list", "--state");
        expect("Stable +2", "--describe", "--group", group, "--state");
        expect("(?s)(ACTIVE: \\d.*STANDBY: \\d.*){2}", "--describe", "--group", group, "--members");
        expect(group + "-orders +1 +[1-9]", "--describe", "--group", group, "--offsets", "--verbose");
        expect("GroupNotEmptyException", "--delete", "--group", group);
    }

    /** After the last instance has closed. */
    static void checkResetAndDelete(String group) throws Exception {
        Checks.waitFor(90, "an empty group",
            () -> Checks.admin.describeStreamsGroups(List.of(group)).all().get().get(group).members().isEmpty());
        String orders = group + "-orders";
        expect(orders + " +1 +7", "--reset-offsets", "--group", group, "--input-topic", orders, "--to-offset", "7",
            "--execute");
        Checks.expect(offsets(group, orders).equals(List.of(7L, 7L)), "after the reset: " + offsets(group, orders));
        expect("succeeded", "--delete-offsets", "--group", group, "--input-topic", orders);
        Checks.expect(offsets(group, orders).isEmpty(), "the offsets were not deleted");
        expect("was successful", "--delete", "--group", group, "--delete-all-internal-topics");
        Checks.expect(Checks.admin.listGroups().all().get().stream().noneMatch(g -> g.groupId().equals(group)),
            "the group is still listed");
        Checks.waitFor(30, "the deletion of the internal topics", () -> Checks.admin.listTopics().names().get().stream()
            .noneMatch(topic -> topic.matches(group + ".*-(changelog|repartition)")));
    }

    private static List<Long> offsets(String group, String topic) throws Exception {
        return Checks.admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get().entrySet().stream()
            .filter(entry -> entry.getKey().topic().equals(topic)).map(entry -> entry.getValue().offset()).toList();
    }

    private static void expect(String pattern, String... arguments) throws Exception {
        List<String> command = new ArrayList<>(
            List.of(System.getenv("KAFKA_TOOL"), "streams-groups", "--bootstrap-server", System.getenv("BOOTSTRAP")));
        command.addAll(List.of(arguments));
        Process tool = new ProcessBuilder(command).redirectErrorStream(true).start();
        String output = new String(tool.getInputStream().readAllBytes());
        Checks.expect(Pattern.compile(pattern).matcher(output).find(),
            String.join(" ", arguments) + " printed: " + output.replaceAll(" +", " "));
    }
}
