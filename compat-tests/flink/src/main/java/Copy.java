import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Copies a topic exactly once, and fails the first time that it meets a value: {@code java Copy BROKER INPUT OUTPUT VALUE}. */
public class Copy {
    public static void main(String[] arguments) throws Exception {
        String broker = arguments[0], input = arguments[1], output = arguments[2];
        KafkaSource<String> source = KafkaSource.<String>builder()
            .setBootstrapServers(broker)
            .setTopics(input)
            .setGroupId(input)
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        KafkaSink<String> sink = KafkaSink.<String>builder()
            .setBootstrapServers(broker)
            .setRecordSerializer(KafkaRecordSerializationSchema.builder()
                .setTopic(output)
                .setValueSerializationSchema(new SimpleStringSchema())
                .build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix(output)
            // Flink's default of an hour is above the broker's limit, as with Kafka.
            .setProperty("transaction.timeout.ms", "600000")
            .build();
        Configuration settings = new Configuration();
        settings.setString("rest.bind-address", "127.0.0.1");
        settings.setString("jobmanager.bind-host", "127.0.0.1");
        StreamExecutionEnvironment job = StreamExecutionEnvironment.createLocalEnvironment(1, settings);
        job.enableCheckpointing(1000);
        job.fromSource(source, WatermarkStrategy.noWatermarks(), input).map(new FailOnce(arguments[3])).sinkTo(sink);
        job.execute();
    }

    static class FailOnce extends RichMapFunction<String, String> {
        /** Static, to outlive the restart of the task. */
        private static volatile boolean failed;

        private final String at;

        FailOnce(String at) {
            this.at = at;
        }

        @Override
        public String map(String value) {
            if (value.equals(at) && !failed) {
                failed = true;
                throw new IllegalStateException("failing on purpose");
            }
            return value;
        }
    }
}
