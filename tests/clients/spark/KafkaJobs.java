import static org.apache.spark.sql.functions.expr;

import java.util.Map;
import org.apache.spark.sql.Dataset;
import org.apache.spark.sql.Row;
import org.apache.spark.sql.SparkSession;

/** Spark jobs that read the topic `input`: KafkaJobs BOOTSTRAP DIRECTORY (batch TIMESTAMP_MS | stream). */
public final class KafkaJobs {
    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[0];
        String directory = arguments[1];
        SparkSession spark = SparkSession.builder().master("local[2]")
                .config("spark.ui.enabled", false)
                .config("spark.driver.host", "127.0.0.1")
                .config("spark.local.dir", directory + "/scratch")
                .config("spark.log.level", "WARN")
                .getOrCreate();
        Map<String, String> source = Map.of("kafka.bootstrap.servers", bootstrap, "subscribe", "input",
                "includeHeaders", "true", "kafka.isolation.level", "read_committed");
        if (arguments[2].equals("batch")) {
            Dataset<Row> all = spark.read().format("kafka").options(source).load();
            printable(all).write().json(directory + "/all");
            printable(spark.read().format("kafka").options(source).option("startingTimestamp", arguments[3]).load())
                    .write().json(directory + "/recent");
            all.select("key", "value", "headers", "partition").write().format("kafka")
                    .option("kafka.bootstrap.servers", bootstrap).option("topic", "output").save();
            spark.stop();
        } else {
            Dataset<Row> stream = spark.readStream().format("kafka").options(source)
                    .option("startingOffsets", "earliest").option("maxOffsetsPerTrigger", 300).load();
            // The file sink is exactly-once: its log names the files of each completed micro-batch.
            printable(stream).writeStream().format("json").option("checkpointLocation", directory + "/checkpoint")
                    .start(directory + "/streamed").awaitTermination();
        }
    }

    /** JSON has binary columns in Base64, and would have timestamps as text. */
    private static Dataset<Row> printable(Dataset<Row> records) {
        return records.withColumn("timestamp", expr("unix_millis(timestamp)"));
    }
}
