import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.server.log.remote.storage.*;

/** Remote storage in a directory that all brokers of a drill share. It supports no transactions. */
public class DirectoryStorage implements RemoteStorageManager {
    private Path dir;

    @Override
    public void configure(Map<String, ?> configs) {
        dir = Path.of((String) configs.get("dir"));
    }

    private Path file(RemoteLogSegmentMetadata segment, Object part) {
        return dir.resolve(segment.remoteLogSegmentId().id() + "." + part);
    }

    @Override
    public Optional<RemoteLogSegmentMetadata.CustomMetadata> copyLogSegmentData(
            RemoteLogSegmentMetadata segment, LogSegmentData data) throws RemoteStorageException {
        byte[] epochs = new byte[data.leaderEpochIndex().remaining()];
        data.leaderEpochIndex().duplicate().get(epochs);
        try {
            Files.copy(data.logSegment(), file(segment, "log"));
            Files.copy(data.offsetIndex(), file(segment, IndexType.OFFSET));
            Files.copy(data.timeIndex(), file(segment, IndexType.TIMESTAMP));
            Files.copy(data.producerSnapshotIndex(), file(segment, IndexType.PRODUCER_SNAPSHOT));
            Files.write(file(segment, IndexType.LEADER_EPOCH), epochs);
        } catch (IOException e) {
            throw new RemoteStorageException(e);
        }
        return Optional.empty();
    }

    private InputStream read(Path file, int first, int last) throws RemoteStorageException {
        try {
            byte[] bytes = Files.readAllBytes(file);
            return new ByteArrayInputStream(bytes, first, Math.min(last, bytes.length - 1) - first + 1);
        } catch (IOException e) {
            throw new RemoteResourceNotFoundException(e);
        }
    }

    @Override
    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int first)
            throws RemoteStorageException {
        return fetchLogSegment(segment, first, Integer.MAX_VALUE);
    }

    @Override
    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int first, int last)
            throws RemoteStorageException {
        return read(file(segment, "log"), first, last);
    }

    @Override
    public InputStream fetchIndex(RemoteLogSegmentMetadata segment, IndexType type)
            throws RemoteStorageException {
        return read(file(segment, type), 0, Integer.MAX_VALUE);
    }

    @Override
    public void deleteLogSegmentData(RemoteLogSegmentMetadata segment) {
        file(segment, "log").toFile().delete();
    }

    @Override
    public void close() {}
}
