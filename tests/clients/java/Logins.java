// Tries several client configurations at once: `Logins round-trip|reauthenticate (PROPERTIES_FILE TOPIC)...`.
// Prints a line for each: `ok`, or the exception.

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Utils;

class Logins {
    public static void main(String[] arguments) throws Exception {
        var pool = Executors.newCachedThreadPool();
        List<Future<String>> outcomes = new ArrayList<>();
        for (int i = 1; i < arguments.length; i += 2) {
            Properties settings = Utils.loadProps(arguments[i]);
            String topic = arguments[i + 1];
            outcomes.add(pool.submit(() -> outcome(arguments[0], settings, topic)));
        }
        for (Future<String> outcome : outcomes) {
            System.out.println(outcome.get().replace('\n', ' '));
        }
        System.exit(0);
    }

    static String outcome(String action, Properties settings, String topic) {
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        try {
            if (action.equals("reauthenticate")) {
                reauthenticate(producer, topic);
            } else {
                roundTrip(producer, settings, topic);
            }
            return "ok";
        } catch (ExecutionException error) {
            return error.getCause().toString();
        } catch (Exception | AssertionError error) {
            return error.toString();
        } finally {
            producer.close(Duration.ZERO);
        }
    }

    /** Writes a record to each partition, and reads them as a member of a group that is named like the topic. */
    static void roundTrip(KafkaProducer<String, String> producer, Properties settings, String topic) throws Exception {
        Set<String> written = new TreeSet<>();
        Set<String> read = new TreeSet<>();
        for (var partition : producer.partitionsFor(topic)) {
            producer.send(new ProducerRecord<>(topic, partition.partition(), null, "" + partition.partition())).get();
            written.add("" + partition.partition());
        }
        settings.put("group.id", topic);
        settings.put("auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (read.size() < written.size()) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> read.add(record.value()));
            }
            consumer.commitSync();
        }
        World.equal(read, written, "values");
    }

    /** Produces until the client has authenticated again twice. */
    static void reauthenticate(KafkaProducer<String, String> producer, String topic) throws Exception {
        while (metric(producer, "successful-reauthentication-total") < 2) {
            producer.send(new ProducerRecord<>(topic, 0, null, "")).get();
            Thread.sleep(50);
        }
        World.equal(metric(producer, "failed-reauthentication-total"), 0.0, "failed re-authentications");
    }

    static double metric(KafkaProducer<String, String> producer, String name) {
        return producer.metrics().values().stream().filter(metric -> metric.metricName().name().equals(name))
            .mapToDouble(metric -> (Double) metric.metricValue()).sum();
    }
}
