import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.kafka.connect.cli.ConnectStandalone;

/** A standalone Kafka Connect worker, controlled through its REST API. Argument: the broker's address. */
public final class Worker {
  public static void main(String[] args) throws Exception {
    Files.writeString(Path.of("worker.properties"), """
        bootstrap.servers=%s
        listeners=http://127.0.0.1:%d
        plugin.discovery=service_load
        offset.storage.file.filename=offsets
        key.converter=org.apache.kafka.connect.storage.StringConverter
        value.converter=org.apache.kafka.connect.json.JsonConverter
        value.converter.schemas.enable=false
        # An idle task reads the control topic only this often.
        offset.flush.interval.ms=500
        # A restarted worker waits this long for its killed predecessor.
        consumer.session.timeout.ms=10000
        """.formatted(args[0], Integer.getInteger("port")));
    ConnectStandalone.main(new String[] {"worker.properties"});
  }
}
