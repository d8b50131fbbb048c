// Runs group members: `GroupMembers BOOTSTRAP`. See cases/apps/members.py for its input and output.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

class GroupMembers extends Thread implements ConsumerRebalanceListener {
    private static String bootstrap;
    private final String subscription;
    private final String output;
    private final KafkaConsumer<byte[], byte[]> consumer;
    private volatile boolean stopping;

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        Map<String, GroupMembers> members = new HashMap<>();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            if (words[0].equals("start")) {
                members.put(words[1], new GroupMembers(words));
                members.get(words[1]).start();
            } else {
                members.remove(words[1]).stopping = true;
            }
        }
    }

    GroupMembers(String[] words) {
        super(words[1]);
        setDaemon(true);
        subscription = words[2];
        output = words[3];
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "max.poll.records", 10));
        for (int i = 4; i < words.length; i++) {
            String[] pair = words[i].split("=", 2);
            settings.put(pair[0], pair[1]);
        }
        consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    @Override
    public void run() {
        try {
            consume();
            consumer.close();
            report("closed", List.of("-"));
        } catch (Exception error) {
            report("failed", List.of(error.toString().replace('\n', ' ')));
        }
    }

    private void consume() {
        KafkaProducer<byte[], byte[]> producer = null;
        if (!output.equals("-")) {
            Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", getName());
            producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
            producer.initTransactions();
        }
        if (subscription.startsWith("^")) {
            consumer.subscribe(new SubscriptionPattern(subscription), this);
        } else {
            consumer.subscribe(List.of(subscription), this);
        }
        while (!stopping) {
            var records = consumer.poll(Duration.ofMillis(100));
            if (records.isEmpty()) {
                continue;
            }
            List<String> read = new ArrayList<>();
            records.forEach(one -> read.add(one.topic() + ":" + one.partition() + ":" + one.offset()));
            report("read", read);
            if (!(producer == null ? commit(records) : copy(producer, records))) {
                records.partitions().forEach(one -> consumer.seek(one, records.records(one).get(0).offset()));
            }
        }
    }

    /** Returns false if the coordinator rejects the commit. */
    private boolean commit(ConsumerRecords<byte[], byte[]> records) {
        try {
            consumer.commitSync(records.nextOffsets());
            return true;
        } catch (CommitFailedException | RebalanceInProgressException error) {
            System.err.println(getName() + " could not commit: " + error);
            return false;
        }
    }

    /** Returns false if the transaction is aborted, because the coordinator rejects its offsets. */
    private boolean copy(KafkaProducer<byte[], byte[]> producer, ConsumerRecords<byte[], byte[]> records) {
        producer.beginTransaction();
        try {
            records.forEach(one -> producer.send(new ProducerRecord<>(output, one.value())));
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
        } catch (CommitFailedException error) {
            producer.abortTransaction();
            return false;
        }
        producer.commitTransaction();
        return true;
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        report("assigned", names(partitions));
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        report("revoked", names(partitions));
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        report("lost", names(partitions));
    }

    private static List<String> names(Collection<TopicPartition> partitions) {
        return partitions.stream().map(one -> one.topic() + ":" + one.partition()).toList();
    }

    /** One write for each line, so that no log message can split it. */
    private void report(String kind, List<String> arguments) {
        String line = "event " + System.nanoTime() + " " + getName() + " " + kind + " " + String.join(" ", arguments);
        System.out.print(line + "\n");
        System.out.flush();
    }
}
