import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

/**
 * An application that moves between clusters: a transactional producer, and two consumer groups of two members each.
 *
 * <p>Reads commands from standard input, and prints "ok" after each. The other lines of its output are
 * "committed NUMBER" for each order of a committed transaction, and "consumed GROUP PARTITION OFFSET VALUE".
 */
public class Application {
    static final int KEY_COUNT = 20;
    static final ExecutorService THREADS = Executors.newCachedThreadPool();
    static final List<Future<?>> consumers = new ArrayList<>();
    static volatile boolean consumes, produces;
    static Future<?> transactions;
    static KafkaProducer<String, String> producer;
    static int nextOrder;

    public static void main(String[] arguments) {
        try (Scanner commands = new Scanner(System.in)) {
            while (commands.hasNextLine()) {
                execute(commands.nextLine().split(" "));
                System.out.println("ok");
            }
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    static void execute(String[] words) throws Exception {
        switch (words[0]) {
            case "start-producer" -> {
                producer = new KafkaProducer<>(
                    Map.of("bootstrap.servers", words[1], "transactional.id", "shop", "compression.type", "lz4",
                        "max.block.ms", 120_000, "transaction.timeout.ms", 300_000),
                    new StringSerializer(), new StringSerializer());
                producer.initTransactions();
                produces = true;
                transactions = THREADS.submit(Application::produce);
            }
            case "pause-producer" -> {
                produces = false;
                transactions.get();
            }
            case "open-transaction" -> send("aborted", 0);
            case "close-producer" -> {
                if (words.length > 1) producer.abortTransaction();
                producer.close();
            }
            case "start-consumers" -> {
                consumes = true;
                for (String protocol : List.of("classic", "classic", "consumer", "consumer"))
                    consumers.add(THREADS.submit(() -> consume(words[1], protocol)));
            }
            case "stop-consumers" -> {
                consumes = false;
                for (Future<?> consumer : consumers) consumer.get();
                consumers.clear();
            }
            default -> throw new IllegalArgumentException(words[0]);
        }
    }

    /** Commits five orders at a time, and aborts every fourth transaction. */
    static Void produce() throws Exception {
        for (int round = 0; produces; round++) {
            if (round % 4 == 3) {
                send("aborted", nextOrder);
                producer.abortTransaction();
                continue;
            }
            send("", nextOrder);
            producer.commitTransaction();
            for (int end = nextOrder + 5; nextOrder < end; nextOrder++) System.out.println("committed " + nextOrder);
            Thread.sleep(20);
        }
        return null;
    }

    /** Begins a transaction with five orders. Each also replaces or deletes a key of the compacted topic. */
    static void send(String prefix, int first) {
        producer.beginTransaction();
        for (int order = first; order < first + 5; order++) {
            String key = "customer-" + order % KEY_COUNT, value = prefix + order;
            ProducerRecord<String, String> record = new ProducerRecord<>("orders", key, value);
            record.headers().add("order", value.getBytes());
            producer.send(record);
            // Some keys are never replaced, so that compaction leaves gaps inside batches.
            producer.send(new ProducerRecord<>("balances", order % 7 == 0 ? "once-" + order : key, order % 11 == 0 ? null : value));
        }
        producer.flush();
    }

    /** A record counts as consumed once its offset is committed, so only a wrong committed offset repeats or skips one. */
    static void consume(String bootstrap, String protocol) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", "billing-" + protocol,
            "group.protocol", protocol, "isolation.level", "read_committed", "auto.offset.reset", "earliest",
            "enable.auto.commit", false);
        try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            while (consumes) {
                ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(100));
                if (records.isEmpty() || !commit(consumer, records)) continue;
                for (ConsumerRecord<String, String> record : records)
                    System.out.println("consumed " + protocol + " " + record.partition() + " " + record.offset() + " " + record.value());
            }
        }
    }

    /** Returns false if a rebalance has rejected the commit. The records are then read again. */
    static boolean commit(KafkaConsumer<String, String> consumer, ConsumerRecords<String, String> records) {
        try {
            consumer.commitSync(records.nextOffsets());
            return true;
        } catch (CommitFailedException | org.apache.kafka.common.errors.RebalanceInProgressException rejected) {
            for (TopicPartition partition : records.partitions())
                if (consumer.assignment().contains(partition)) consumer.seek(partition, records.records(partition).get(0).offset());
            return false;
        }
    }
}
