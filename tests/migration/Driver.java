// Kafka's Java clients and tools in one JVM, because each start of a JVM takes seconds.
// Prints a port, and then answers one line of JSON per connection; see driver.py.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.*;
import java.net.*;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.record.TimestampType;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.common.utils.internals.Exit;

public class Driver {
    static final ObjectMapper JSON = new ObjectMapper();
    static final ByteArrayOutputStream OUTPUT = new ByteArrayOutputStream();
    static final Duration LIMIT = Duration.ofSeconds(120);
    static final Map<String, KafkaProducer<byte[], byte[]>> PRODUCERS = new HashMap<>();

    /** The code and the output at the running tool's first exit. Some tools catch Exited, print it and exit again. */
    static List<Object> exit;

    static class Exited extends Error {}

    public static void main(String[] arguments) throws Exception {
        var server = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
        System.out.println(server.getLocalPort());
        Exit.setExitProcedure((code, message) -> {
            if (exit == null) exit = List.of(code, OUTPUT.toString(StandardCharsets.UTF_8));
            throw new Exited();
        });
        while (true) {
            try (var socket = server.accept()) {
                var input = new BufferedReader(new InputStreamReader(socket.getInputStream(), StandardCharsets.UTF_8));
                Object response;
                try {
                    response = Map.of("result", handle(JSON.readTree(input.readLine())));
                } catch (Exception error) {
                    var trace = new StringWriter();
                    error.printStackTrace(new PrintWriter(trace));
                    response = Map.of("error", trace.toString());
                }
                socket.getOutputStream().write(JSON.writeValueAsBytes(response));
            }
        }
    }

    static Object handle(JsonNode request) throws Exception {
        return switch (request.get("command").asText()) {
            case "read" -> read(request);
            case "lookup" -> lookup(request);
            case "offsets" -> offsets(request);
            case "produce" -> produce(request);
            case "close" -> close();
            case "tool" -> tool(request);
            default -> throw new IllegalArgumentException(request.toString());
        };
    }

    /** For each partition: its start, its end and all records. */
    static Object read(JsonNode request) {
        var partitions = new ArrayList<TopicPartition>();
        request.get("partitions").forEach(name -> partitions.add(partition(name.asText())));
        try (var consumer = consumer(request)) {
            consumer.assign(partitions);
            var starts = consumer.beginningOffsets(partitions, LIMIT);
            var ends = consumer.endOffsets(partitions, LIMIT);
            var records = new HashMap<TopicPartition, List<Object>>();
            var result = new HashMap<String, Object>();
            for (var one : partitions) {
                consumer.seek(one, starts.get(one));
                records.put(one, new ArrayList<>());
                result.put(one.toString(), Map.of("start", starts.get(one), "end", ends.get(one), "records", records.get(one)));
            }
            long deadline = System.nanoTime() + LIMIT.toNanos();
            var behind = new ArrayList<>(partitions);
            while (!behind.isEmpty()) {
                if (System.nanoTime() > deadline) throw new IllegalStateException("cannot reach the end of " + behind);
                for (var record : consumer.poll(Duration.ofMillis(20))) {
                    var one = new TopicPartition(record.topic(), record.partition());
                    var headers = new ArrayList<Object>();
                    record.headers().forEach(it -> headers.add(Arrays.asList(bytes(it.key()), it.value())));
                    boolean isAppendTime = record.timestampType() == TimestampType.LOG_APPEND_TIME;
                    if (record.offset() < ends.get(one)) {
                        records.get(one).add(Arrays.asList(
                            record.offset(), record.timestamp(), isAppendTime, record.key(), record.value(), headers));
                    }
                }
                behind.removeIf(one -> consumer.position(one) >= ends.get(one));
            }
            return result;
        }
    }

    /** For each [partition, timestamp]: the first offset at or after that time. */
    static Object lookup(JsonNode request) {
        var result = new ArrayList<Long>();
        try (var consumer = consumer(request)) {
            for (var query : request.get("queries")) {
                var one = partition(query.get(0).asText());
                var found = consumer.offsetsForTimes(Map.of(one, query.get(1).asLong()), LIMIT).get(one);
                result.add(found == null ? null : found.offset());
            }
        }
        return result;
    }

    /** [group, partition, offset, leader epoch, metadata] for each committed offset of each group. */
    static Object offsets(JsonNode request) throws Exception {
        var result = new ArrayList<Object>();
        try (var admin = Admin.create(settings(request))) {
            for (var name : request.get("groups")) {
                admin.listConsumerGroupOffsets(name.asText()).partitionsToOffsetAndMetadata().get().forEach((one, it) ->
                    result.add(Arrays.asList(name, one.toString(), it.offset(), it.leaderEpoch().orElse(null), it.metadata())));
            }
        }
        return result;
    }

    /**
     * Sends the [partition, key, value] of "records" with the idempotent producer "producer", and returns their offsets.
     * With "end", that is a transactional producer, which also commits the [group, partition, offset] of "offsets",
     * and then commits, aborts or leaves its transaction open.
     */
    static Object produce(JsonNode request) throws Exception {
        String name = request.get("producer").asText(), end = request.path("end").asText("");
        var producer = PRODUCERS.get(name);
        if (producer == null) {
            var settings = settings(request);
            settings.put("compression.type", request.path("codec").asText("none"));
            settings.put("batch.size", 2048);
            if (!end.isEmpty()) settings.putAll(Map.of("transactional.id", name, "transaction.timeout.ms", 600_000));
            producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
            PRODUCERS.put(name, producer);
            if (!end.isEmpty()) producer.initTransactions();
        }
        if (!end.isEmpty()) producer.beginTransaction();
        var sent = new ArrayList<java.util.concurrent.Future<RecordMetadata>>();
        for (var fields : request.get("records")) {
            var one = partition(fields.get(0).asText());
            var record = new ProducerRecord<>(
                one.topic(), one.partition(), bytes(fields.get(1).textValue()), bytes(fields.get(2).textValue()));
            record.headers().add("producer", bytes(name)).add("null", null);
            sent.add(producer.send(record));
        }
        producer.flush();
        var result = new ArrayList<Long>();
        for (var future : sent) result.add(future.get().offset());
        for (var fields : request.path("offsets")) {
            var offset = Map.of(partition(fields.get(1).asText()), new OffsetAndMetadata(fields.get(2).asLong()));
            var settings = settings(request);
            settings.put("group.id", fields.get(0).asText());
            try (var outsider = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                producer.sendOffsetsToTransaction(offset, outsider.groupMetadata());
            }
        }
        if (end.equals("commit")) producer.commitTransaction();
        if (end.equals("abort")) producer.abortTransaction();
        return result;
    }

    /** Closes the producers without ending their transactions. */
    static Object close() {
        PRODUCERS.values().forEach(producer -> producer.close(Duration.ZERO));
        PRODUCERS.clear();
        return true;
    }

    /** Runs the main class of a tool. Returns its exit code and its output. */
    static Object tool(JsonNode request) throws Exception {
        var arguments = JSON.treeToValue(request.get("arguments"), String[].class);
        PrintStream out = System.out, err = System.err, captured = new PrintStream(OUTPUT, true, StandardCharsets.UTF_8);
        OUTPUT.reset();
        System.setOut(captured);
        System.setErr(captured);
        exit = null;
        try {
            Class.forName(request.get("main").asText()).getMethod("main", String[].class).invoke(null, (Object) arguments);
        } catch (java.lang.reflect.InvocationTargetException error) {
            if (!(error.getCause() instanceof Exited)) throw error;
        } finally {
            System.setOut(out);
            System.setErr(err);
        }
        return exit != null ? exit : List.of(0, OUTPUT.toString(StandardCharsets.UTF_8));
    }

    static KafkaConsumer<byte[], byte[]> consumer(JsonNode request) {
        var settings = settings(request);
        settings.put("isolation.level", request.path("isolation").asText("read_uncommitted"));
        settings.putAll(Map.of("auto.offset.reset", "none", "allow.auto.create.topics", false, "fetch.max.wait.ms", 20));
        return new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    static Map<String, Object> settings(JsonNode request) {
        return new HashMap<>(Map.of("bootstrap.servers", request.get("bootstrap").asText(), "enable.metrics.push", false));
    }

    static TopicPartition partition(String name) {
        int dash = name.lastIndexOf('-');
        return new TopicPartition(name.substring(0, dash), Integer.parseInt(name.substring(dash + 1)));
    }

    static byte[] bytes(String text) {
        return text == null ? null : text.getBytes(StandardCharsets.UTF_8);
    }
}
