import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import kafka.server.KafkaConfig;
import kafka.server.KafkaRaftServer;
import kafka.tools.StorageTool;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;

/** A single-node Kafka cluster with the topic "events" and the Iceberg sink's control topic. */
public final class Broker {
  public static void main(String[] args) throws Exception {
    String address = "127.0.0.1:" + (Commands.PORT + 1);
    String file = "broker.properties";
    Files.writeString(Path.of(file), """
        process.roles=broker,controller
        node.id=1
        listeners=PLAINTEXT://%1$s,CONTROLLER://%2$s
        controller.listener.names=CONTROLLER
        controller.quorum.voters=1@%2$s
        log.dirs=data
        log.cleaner.enable=false
        offsets.topic.num.partitions=1
        offsets.topic.replication.factor=1
        transaction.state.log.num.partitions=1
        transaction.state.log.replication.factor=1
        transaction.state.log.min.isr=1
        group.initial.rebalance.delay.ms=0
        """.formatted(address, "127.0.0.1:" + (Commands.PORT + 2)));
    StorageTool.execute(new String[] {"format", "-t", Uuid.randomUuid().toString(), "-c", file}, System.out);
    new KafkaRaftServer(KafkaConfig.fromProps(Utils.loadProps(file)), Time.SYSTEM).startup();

    Map<String, Object> client = Map.of("bootstrap.servers", address, "linger.ms", 60_000);
    try (Admin admin = Admin.create(client)) {
      admin.createTopics(List.of(new NewTopic("events", 1, (short) 1), new NewTopic("control-iceberg", 1, (short) 1))).all().get();

      // Without an offset, a coordinator that joins late would miss the first files.
      var start = Map.of(new TopicPartition("control-iceberg", 0), new OffsetAndMetadata(0));
      admin.alterConsumerGroupOffsets("connect-events-coord", start).all().get();
    }

    var producer = new KafkaProducer<>(client, new StringSerializer(), new StringSerializer());
    Commands.serve((command, argument) -> switch (command) {
      case "address" -> address;
      case "produce" -> {
        // The lines form one batch, so the sink commits all of them together.
        var sent = argument.lines().map(line -> producer.send(new ProducerRecord<>("events", line))).toList();
        producer.flush();
        for (var result : sent) {
          result.get();
        }
        yield "";
      }
      default -> throw new IllegalArgumentException("unknown command " + command);
    });
  }
}
