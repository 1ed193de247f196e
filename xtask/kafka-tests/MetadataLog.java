package quorate;

import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.common.record.internal.Records;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.image.TopicImage;
import org.apache.kafka.metadata.MetadataRecordSerde;
import org.apache.kafka.raft.LogOffsetMetadata;

/** Reads the log of a running controller. The tests end before retention deletes a segment. */
public record MetadataLog(String directory) {
    public LogOffsetMetadata end() throws IOException {
        var offsets = batches().stream().mapToLong(RecordBatch::nextOffset);
        return new LogOffsetMetadata(offsets.max().orElse(0));
    }

    public Map<String, Uuid> topicIds() throws IOException {
        var topics = image().topics().topicsById().values();
        return topics.stream().collect(Collectors.toMap(TopicImage::name, TopicImage::id));
    }

    public MetadataImage image() throws IOException {
        var delta = new MetadataDelta.Builder().setImage(MetadataImage.EMPTY).build();
        for (RecordBatch batch : batches()) {
            if (batch.isControlBatch()) continue;
            for (var record : batch) {
                var value = new ByteBufferAccessor(record.value());
                var message = MetadataRecordSerde.INSTANCE.read(value, value.remaining()).message();
                // Kafka's loader handles transaction markers before it calls replay.
                if (!message.getClass().getName().endsWith("TransactionRecord")) {
                    delta.replay(message);
                }
            }
        }
        return delta.apply(MetadataProvenance.EMPTY);
    }

    /** Omits preallocated space and a batch that is still being written. */
    private List<RecordBatch> batches() throws IOException {
        File partition = new File(directory, "__cluster_metadata-0");
        File[] segments = partition.listFiles((parent, name) -> name.endsWith(".log"));
        Arrays.sort(segments);
        var batches = new ArrayList<RecordBatch>();
        for (File segment : segments) {
            var rest = ByteBuffer.wrap(Files.readAllBytes(segment.toPath()));
            while (rest.remaining() >= Records.LOG_OVERHEAD && rest.getInt(Records.SIZE_OFFSET) > 0) {
                RecordBatch batch = MemoryRecords.readableRecords(rest.duplicate()).firstBatch();
                if (batch == null || !batch.isValid()) break;
                batches.add(batch);
                rest = rest.position(batch.sizeInBytes()).slice();
            }
        }
        return batches;
    }
}
