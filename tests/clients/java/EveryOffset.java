// Reads partition 0 from every offset up to LAST and prints a line of `offset:key=value` for each start offset.
//   EveryOffset BOOTSTRAP TOPIC LAST ISOLATION_LEVEL,FETCH_BYTES...
// cases/compaction.py checks the output.

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.TopicPartition;

class EveryOffset {
    public static void main(String[] arguments) {
        TopicPartition where = new TopicPartition(arguments[1], 0);
        long last = Long.parseLong(arguments[2]);
        try (World world = new World(arguments[0])) {
            for (String variant : Arrays.copyOfRange(arguments, 3, arguments.length)) {
                read(world, where, last, variant.split(",")[0], variant.split(",")[1]);
            }
        }
    }

    static void read(World world, TopicPartition where, long last, String isolation, String fetchBytes) {
        try (var consumer = world.consumer(Map.of("isolation.level", isolation,
                "max.partition.fetch.bytes", fetchBytes, "fetch.max.wait.ms", 5))) {
            consumer.assign(List.of(where));
            for (long start = 0; start <= last; start++) {
                consumer.seek(where, start);
                for (long offset = -1; offset < last; ) {
                    for (var one : World.take(consumer, 1)) {
                        offset = one.offset();
                        String value = one.value() == null ? "null" : new String(one.value());
                        System.out.print(offset + ":" + new String(one.key()) + "=" + value + " ");
                    }
                }
                System.out.println();
            }
        }
    }
}
