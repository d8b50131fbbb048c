// The clients of benches/share-groups. One JVM serves all runs, so that it stays warm.
// Each line of input is a bootstrap address, a command and its arguments, and gets one line of output.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

class ShareLoad {
    static final String TOPIC = "jobs";
    static long recordCount;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> failOn(error));
        recordCount = Long.parseLong(arguments[0]);
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            switch (words[1]) {
                case "fill" -> fill(words[0]);
                case "configure" -> configure(words[0], ConfigResource.Type.TOPIC, words[2], words[3], words[4]);
                case "consume" -> consume(words[0], ProcessHandle.of(Long.parseLong(words[2])).orElseThrow(),
                    Integer.parseInt(words[3]), Double.parseDouble(words[4]));
                default -> throw new IllegalArgumentException(line);
            }
            System.out.println();
        }
    }

    /** Produces values of 100 bytes in batches of 16 KiB. */
    static void fill(String bootstrap) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "linger.ms", 100);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            var random = new Random(1);
            byte[] value = new byte[100];
            for (long i = 0; i < recordCount; i++) {
                random.nextBytes(value);
                producer.send(new ProducerRecord<>(TOPIC, 0, null, value), (metadata, error) -> failOn(error));
            }
        }
    }

    static void configure(String bootstrap, ConfigResource.Type type, String name, String key, String value) throws Exception {
        try (var admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            var change = new AlterConfigOp(new ConfigEntry(key, value), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(type, name), List.of(change))).all().get();
        }
    }

    /** Reads the topic in a new group. Prints the accepted records, the seconds and the broker's CPU seconds. */
    static void consume(String bootstrap, ProcessHandle broker, int memberCount, double seconds) throws Exception {
        String group = "workers-" + System.nanoTime();
        configure(bootstrap, ConfigResource.Type.GROUP, group, "share.auto.offset.reset", "earliest");
        var accepted = new AtomicLong();
        var isDone = new AtomicBoolean();
        List<Thread> members = new ArrayList<>();
        for (int i = 0; i < memberCount; i++) {
            Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", group);
            var member = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            member.setAcknowledgementCommitCallback((offsets, error) -> {
                failOn(isDone.get() ? null : error);
                offsets.values().forEach(ofPartition -> accepted.addAndGet(ofPartition.size()));
            });
            members.add(new Thread(() -> {
                try (member) {
                    member.subscribe(List.of(TOPIC));
                    while (!isDone.get()) {
                        member.poll(Duration.ofMillis(100));
                    }
                }
            }));
        }
        members.forEach(Thread::start);
        // The measurement leaves out the time in which members join, and the last fetches, which wait for more records.
        await(accepted, 1, 120);
        long first = await(accepted, recordCount / 4, 0.5);
        long begun = System.nanoTime();
        Duration cpuBefore = broker.info().totalCpuDuration().orElseThrow();
        long last = await(accepted, recordCount * 9 / 10, seconds);
        Duration cpu = broker.info().totalCpuDuration().orElseThrow().minus(cpuBefore);
        System.out.print((last - first) + " " + (System.nanoTime() - begun) / 1e9 + " " + cpu.toNanos() / 1e9);
        isDone.set(true);
        for (Thread member : members) {
            member.join();
        }
    }

    /** Returns the counter once it has reached the target, or after the time limit. */
    static long await(AtomicLong counter, long target, double seconds) throws InterruptedException {
        for (long begun = System.nanoTime(); counter.get() < target && System.nanoTime() - begun < seconds * 1e9;) {
            Thread.sleep(5);
        }
        return counter.get();
    }

    static void failOn(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
