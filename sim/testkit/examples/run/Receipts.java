import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/**
 * A Kafka Streams service that must write exactly one receipt for each order.
 * The bug is the default, at_least_once; the argument `fixed` corrects it.
 */
void main(String[] arguments) throws Exception {
    var settings = new Properties();
    settings.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
    settings.put("application.id", "receipts");
    settings.put("state.dir", Files.createTempDirectory("receipts").toString());
    settings.put("default.key.serde", Serdes.StringSerde.class);
    settings.put("default.value.serde", Serdes.StringSerde.class);
    if (List.of(arguments).contains("fixed")) {
        settings.put("processing.guarantee", "exactly_once_v2");
    }

    var builder = new StreamsBuilder();
    builder.stream("orders").mapValues(order -> "receipt for " + order).to("receipts");
    var streams = new KafkaStreams(builder.build(), settings);
    Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
    streams.start();
}
