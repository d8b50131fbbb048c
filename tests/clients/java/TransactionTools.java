// Tests of kafka-transactions, and of the formatter with which the console consumer prints __consumer_offsets.

import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.tools.TransactionsCommand;
import org.apache.kafka.tools.consumer.OffsetsMessageFormatter;

class TransactionTools {
    static void kafka_transactions_lists_describes_and_aborts(World world) throws Exception {
        String topic = world.topic("tool", 1);
        String id = World.fresh("id");
        var plain = world.producer(Map.of("enable.idempotence", false));
        plain.send(new ProducerRecord<>(topic, Records.bytes("before"))).get();
        Transactions.transact(Transactions.producer(world, id, 120_000), topic, "open");
        String producerId = "" + Transactions.describe(world, id).producerId();

        try (Cluster tools = new Cluster(world.bootstrap)) {
            var listed = rows(tools, "list").stream().filter(row -> row.get("TransactionalId").equals(id)).toList();
            has(listed, Map.of("ProducerId", producerId, "TransactionState", "Ongoing"));
            has(rows(tools, "describe", "--transactional-id", id), Map.of("ProducerId", producerId, "ProducerEpoch", "0",
                "TransactionState", "Ongoing", "TransactionTimeoutMs", "120000", "TopicPartitions", topic + "-0"));
            String[] producers = {"describe-producers", "--topic", topic, "--partition", "0"};
            has(rows(tools, producers), Map.of("ProducerId", producerId, "ProducerEpoch", "0", "LastSequence", "0",
                "CurrentTransactionStartOffset", "1"));
            // With a limit of 0 the tool asks the coordinator about every open transaction, and it knows this one.
            World.equal(rows(tools, "find-hanging", "--topic", topic, "--max-transaction-timeout", "0"), List.of(),
                "hanging transactions");

            rows(tools, "abort", "--topic", topic, "--partition", "0", "--start-offset", "1");
            has(rows(tools, producers), Map.of("ProducerId", producerId, "CurrentTransactionStartOffset", "None"));
        }
        plain.send(new ProducerRecord<>(topic, Records.bytes("after"))).get();
        World.equal(Transactions.read(world, topic, 1, 2, Transactions.COMMITTED), "0@0=before 0@3=after",
            "committed records");
    }

    static void offsets_message_formatter_prints_plain_and_transactional_commits(World world) throws Exception {
        TopicPartition where = new TopicPartition(world.topic("formatted", 2), 1);
        String group = World.fresh("g");
        List<String> commits = new ArrayList<>();
        try (var consumer = world.consumer(Map.of("group.id", group)); var reader = world.consumer(Map.of())) {
            consumer.commitSync(Map.of(where, new OffsetAndMetadata(5, "plain")));
            var producer = Transactions.producer(world, World.fresh("id"), 60_000);
            producer.beginTransaction();
            var offsets = Map.of(new TopicPartition(where.topic(), 0), new OffsetAndMetadata(8, "transactional"));
            producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
            producer.commitTransaction();

            reader.assign(reader.partitionsFor("__consumer_offsets").stream()
                .map(one -> new TopicPartition(one.topic(), one.partition())).toList());
            var formatter = new OffsetsMessageFormatter();
            World.eventually(() -> {
                // The formatter must also accept every record that is not an offset commit.
                for (var record : reader.poll(Duration.ofMillis(200))) {
                    var printed = new ByteArrayOutputStream();
                    formatter.writeTo(record, new PrintStream(printed, true));
                    if (printed.toString().contains(group)) {
                        JsonNode json = new ObjectMapper().readTree(printed.toString());
                        commits.add(String.join(" ", Stream.of("/key/data/topic", "/key/data/partition",
                            "/value/data/offset", "/value/data/metadata").map(path -> json.at(path).asText()).toList()));
                    }
                }
                return commits.size() >= 2;
            }, "two commits of " + group);
        }
        World.equal(commits, List.of(where.topic() + " 1 5 plain", where.topic() + " 0 8 transactional"), "commits");
    }

    /** Runs kafka-transactions and returns the rows of its table, by column name. */
    static List<Map<String, String>> rows(Cluster tools, String... arguments) throws Exception {
        var all = Stream.concat(Stream.of("--bootstrap-server", tools.bootstrap), Stream.of(arguments));
        var lines = Cluster.run(0, TransactionsCommand::main, all.toArray(String[]::new)).lines()
            .map(line -> line.strip().split("\\s+")).toList();
        List<Map<String, String>> rows = new ArrayList<>();
        for (String[] cells : lines.stream().skip(1).toList()) {
            Map<String, String> row = new HashMap<>();
            for (int i = 0; i < cells.length; i++) {
                row.put(lines.get(0)[i], cells[i]);
            }
            rows.add(row);
        }
        return rows;
    }

    /** Checks that there is one row and that it has these cells. */
    static void has(List<Map<String, String>> rows, Map<String, String> cells) {
        World.check(rows.size() == 1 && rows.get(0).entrySet().containsAll(cells.entrySet()),
            "got " + rows + ", want one row with " + cells);
    }
}
