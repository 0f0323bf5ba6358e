import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.server.log.remote.storage.LogSegmentData;
import org.apache.kafka.server.log.remote.storage.RemoteLogSegmentMetadata;
import org.apache.kafka.server.log.remote.storage.RemoteResourceNotFoundException;
import org.apache.kafka.server.log.remote.storage.RemoteStorageException;
import org.apache.kafka.server.log.remote.storage.RemoteStorageManager;

/** A slow remote tier for Kafka: a folder for each segment, below `rsm.config.folder`. It deletes nothing. */
public final class FolderTier implements RemoteStorageManager {
    private static final long READ_DELAY_MS = 300;
    private Path root;

    public void configure(Map<String, ?> config) {
        root = Path.of(config.get("folder").toString());
    }

    private Path folder(RemoteLogSegmentMetadata segment) {
        return root.resolve(segment.remoteLogSegmentId().id().toString());
    }

    public Optional<RemoteLogSegmentMetadata.CustomMetadata> copyLogSegmentData(
            RemoteLogSegmentMetadata segment, LogSegmentData data) throws RemoteStorageException {
        var files = Map.of(
            "records", data.logSegment(), "OFFSET", data.offsetIndex(), "TIMESTAMP", data.timeIndex(),
            "PRODUCER_SNAPSHOT", data.producerSnapshotIndex());
        var epochs = new byte[data.leaderEpochIndex().remaining()];
        data.leaderEpochIndex().duplicate().get(epochs);
        try {
            var folder = Files.createDirectories(folder(segment));
            Files.write(folder.resolve("LEADER_EPOCH"), epochs);
            for (var file : files.entrySet()) {
                Files.copy(file.getValue(), folder.resolve(file.getKey()));
            }
        } catch (IOException e) {
            throw new RemoteStorageException(e);
        }
        return Optional.empty();
    }

    private InputStream read(RemoteLogSegmentMetadata segment, String file, int from) throws RemoteStorageException {
        try {
            Thread.sleep(READ_DELAY_MS);
            var bytes = Files.readAllBytes(folder(segment).resolve(file));
            return new ByteArrayInputStream(bytes, from, bytes.length - from);
        } catch (NoSuchFileException e) {
            throw new RemoteResourceNotFoundException(e);
        } catch (IOException | InterruptedException e) {
            throw new RemoteStorageException(e);
        }
    }

    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int from) throws RemoteStorageException {
        return read(segment, "records", from);
    }

    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int from, int to)
            throws RemoteStorageException {
        return read(segment, "records", from);
    }

    public InputStream fetchIndex(RemoteLogSegmentMetadata segment, IndexType type) throws RemoteStorageException {
        return read(segment, type.name(), 0);
    }

    public void deleteLogSegmentData(RemoteLogSegmentMetadata segment) {}

    public void close() {}
}
