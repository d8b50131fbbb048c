// Tests of records and groups in a cluster, across leader placements and leader changes.

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.tools.DeleteRecordsCommand;
import org.apache.kafka.tools.GetOffsetShell;
import org.apache.kafka.tools.consumer.group.ConsumerGroupCommand;

class Traffic {
    /** Source: KIP-392. The leader refers the consumer to that replica, and sends no records. */
    static void a_consumer_reads_from_the_replica_in_its_rack(Cluster cluster) throws Exception {
        String topic = cluster.placed("rack", List.of(1, 2, 3));
        var producer = cluster.producer(Map.of("acks", "all"));
        for (int i = 0; i < 100; i++) {
            producer.send(new ProducerRecord<>(topic, 0, null, new byte[10_000]));
        }
        producer.flush();
        for (Node node : cluster.admin.describeCluster().nodes().get()) {
            // Small fetches, so that there are several: the consumer must stay with its replica.
            var settings = Map.<String, Object>of("client.rack", node.rack(), "max.partition.fetch.bytes", 100_000);
            try (var consumer = cluster.consumer(settings)) {
                consumer.assign(List.of(new TopicPartition(topic, 0)));
                World.equal(World.take(consumer, 100).size(), 100, "records in " + node.rack());
                long near = received(consumer, node.id());
                World.check(near > 1_000_000, "the broker in " + node.rack() + " sent " + near + " bytes");
                long far = node.id() == 1 ? 0 : received(consumer, 1);
                World.check(far < 10_000, "the leader sent " + far + " bytes to " + node.rack());
            }
        }
    }

    /** Returns the bytes the consumer received from a broker on its fetch and metadata connection. */
    static long received(KafkaConsumer<?, ?> consumer, int id) {
        return consumer.metrics().values().stream()
            .filter(one -> one.metricName().name().equals("incoming-byte-total"))
            .filter(one -> ("node-" + id).equals(one.metricName().tags().get("node-id")))
            .mapToLong(one -> ((Double) one.metricValue()).longValue()).sum();
    }

    static void an_idempotent_producer_keeps_its_order_while_leaders_move(Cluster cluster) throws Exception {
        String topic = cluster.placed("wander", List.of(1, 2, 3));
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        // Small batches, so that five are in flight at every leader change.
        var producer = cluster.producer(
            Map.of("acks", "all", "enable.idempotence", true, "batch.size", 200, "linger.ms", 0));
        for (int to : new int[] {2, 3, 1, 3, 2, 1}) {
            int before = sent.size();
            Thread mover = new Thread(() -> {
                try {
                    cluster.lead(topic, to);
                } catch (Exception error) {
                    throw new IllegalStateException(error);
                }
            });
            mover.start();
            while (mover.isAlive() || sent.size() < before + 200) {
                sent.add(producer.send(new ProducerRecord<>(topic, 0, null, Records.bytes("" + sent.size()))));
                if (sent.size() % 50 == 0) {
                    sent.get(sent.size() - 50).get();
                }
            }
            World.equal(cluster.leader(topic, 0), to, "leader");
        }
        producer.flush();
        var read = cluster.read(topic, sent.size());
        World.equal(read.size(), sent.size(), "records");
        for (int i = 0; i < read.size(); i++) {
            World.equal(sent.get(i).get().offset(), (long) i, "acknowledged offset of record " + i);
            World.equal(new String(read.get(i).value()), "" + i, "value at offset " + i);
        }
    }

    static void deleted_records_are_gone_under_each_leader(Cluster cluster) throws Exception {
        String topic = cluster.placed("trim", List.of(1, 2, 3), List.of(2, 3, 1), List.of(3, 1, 2));
        var producer = cluster.producer(Map.of());
        for (int i = 0; i < 60; i++) {
            producer.send(new ProducerRecord<>(topic, i % 3, null, new byte[1]));
        }
        producer.flush();
        String offsetsJson = "{\"version\":1,\"partitions\":[" + entry(topic, 0, 7) + "," + entry(topic, 1, -1) + ","
            + entry(topic, 2, 21) + "]}";
        String file = Cluster.file(offsetsJson);
        List<String> deleted = cluster.tool(DeleteRecordsCommand::main, "--offset-json-file", file).lines().toList();
        World.check(deleted.contains("partition: " + topic + "-0\tlow_watermark: 7"), "partition 0: " + deleted);
        World.check(deleted.contains("partition: " + topic + "-1\tlow_watermark: 20"), "partition 1: " + deleted);
        World.check(deleted.stream().anyMatch(line -> line.startsWith("partition: " + topic + "-2\terror: ")
            && line.contains("OffsetOutOfRangeException")), "partition 2: " + deleted);
        for (int leader = 1; leader <= 3; leader++) {
            cluster.lead(topic, leader);
            World.equal(offsets(cluster, topic, "earliest"), List.of(topic + ":0:7", topic + ":1:20", topic + ":2:0"),
                "log starts under broker " + leader);
            World.equal(offsets(cluster, topic, "latest"), List.of(topic + ":0:20", topic + ":1:20", topic + ":2:20"),
                "log ends under broker " + leader);
        }
    }

    static String entry(String topic, int partition, long offset) {
        return "{\"topic\":\"" + topic + "\",\"partition\":" + partition + ",\"offset\":" + offset + "}";
    }

    static List<String> offsets(Cluster cluster, String topic, String time) throws Exception {
        return cluster.tool(GetOffsetShell::main, "--topic", topic, "--time", time).lines().toList();
    }

    /** Groups have different coordinators, and the tool asks one broker about all of them. */
    static void kafka_consumer_groups_finds_every_coordinator(Cluster cluster) throws Exception {
        String topic = cluster.placed("lag", List.of(3, 1));
        cluster.producer(Map.of()).send(new ProducerRecord<>(topic, 0, null, new byte[1])).get();
        List<String> groups = new ArrayList<>();
        var offsets = Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(0));
        // So many that they cannot all have the same coordinator by chance.
        for (int i = 0; i < 24; i++) {
            groups.add(World.fresh("g"));
            cluster.admin.alterConsumerGroupOffsets(groups.get(i), offsets).all().get();
        }
        String listed = cluster.tool(ConsumerGroupCommand::main, "--list");
        World.check(listed.lines().toList().containsAll(groups), "not all are listed: " + listed);
        String states = cluster.tool(ConsumerGroupCommand::main, "--describe", "--all-groups", "--state");
        String lags = cluster.tool(ConsumerGroupCommand::main, "--describe", "--all-groups", "--offsets");
        var coordinators = new HashSet<Integer>();
        for (var group : cluster.admin.describeConsumerGroups(groups).all().get().values()) {
            coordinators.add(group.coordinator().id());
            String state = row(states, group.groupId());
            World.check(state.endsWith(" (" + group.coordinator().id() + ") - Empty 0"), state);
            World.equal(row(lags, group.groupId()), group.groupId() + " " + topic + " 0 0 1 1 - - -", "offset and lag");
        }
        World.check(coordinators.size() > 1, "one broker has all groups: " + coordinators);
        var chosen = groups.stream().flatMap(group -> Stream.of("--group", group));
        String deleted = cluster.tool(ConsumerGroupCommand::main,
            Stream.concat(Stream.of("--delete"), chosen).toArray(String[]::new));
        World.check(deleted.startsWith("Deletion of requested consumer groups ("), deleted);
        World.check(deleted.endsWith(") was successful."), deleted);
    }

    /** The group's line in a table, with single spaces. */
    static String row(String table, String group) {
        var row = table.lines().filter(line -> line.startsWith(group + " ")).findFirst();
        return row.orElse("no " + group + " in " + table).strip().replaceAll(" +", " ");
    }
}
