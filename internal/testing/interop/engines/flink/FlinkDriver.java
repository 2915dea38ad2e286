import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.flink.api.common.JobID;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.runtime.execution.ExecutionState;
import org.apache.flink.runtime.jobgraph.SavepointRestoreSettings;
import org.apache.flink.runtime.minicluster.MiniCluster;
import org.apache.flink.runtime.minicluster.MiniClusterConfiguration;
import org.apache.flink.streaming.api.checkpoint.ListCheckpointed;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.source.legacy.SourceFunction;
import org.apache.flink.table.api.EnvironmentSettings;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.table.api.bridge.java.StreamTableEnvironment;

/**
 * A Flink cluster with one streaming job. The test decides when the job receives events and when it
 * takes checkpoints. Arguments: a CREATE CATALOG statement, and whether to use IcebergSink.
 */
public final class FlinkDriver {
  /** Holds the location of the latest checkpoint or savepoint, so that it survives a kill. */
  private static final Path RESTORE_FROM = Path.of("restore-from");

  private static final String STATE = Path.of("state").toUri().toString();

  private final Configuration config;
  private final String catalog;
  private final MiniCluster cluster;
  private JobID job;

  public static void main(String[] args) throws Exception {
    Commands.serve(new FlinkDriver(args[0], args[1])::run);
  }

  private FlinkDriver(String catalog, String icebergSink) throws Exception {
    this.catalog = catalog;
    config = Configuration.fromMap(Map.of(
        "rest.bind-address", "127.0.0.1",
        "rest.bind-port", "0",
        "jobmanager.bind-host", "127.0.0.1",
        "taskmanager.bind-host", "127.0.0.1",
        "parallelism.default", "1",
        "restart-strategy.type", "none",
        "classloader.check-leaked-classloader", "false",
        "table.exec.iceberg.infer-source-parallelism", "false",
        "table.exec.iceberg.use-v2-sink", icebergSink));
    cluster = new MiniCluster(new MiniClusterConfiguration.Builder().setConfiguration(config).setNumSlotsPerTaskManager(2).build());
    cluster.start();
  }

  private String run(String command, String argument) throws Exception {
    switch (command) {
      case "sql" -> {
        return batch(argument);
      }
      case "running" -> {
        return String.valueOf(running());
      }
      case "start" -> start(argument);
      case "emit" -> Events.emitUpTo(Long.parseLong(argument));
      case "checkpoint" -> Files.writeString(RESTORE_FROM, cluster.triggerCheckpoint(job).get());
      case "stop" -> Files.writeString(RESTORE_FROM, cluster.stopWithSavepoint(job, STATE, false, SavepointFormatType.CANONICAL).get());
      case "await" -> cluster.requestJobResult(job).get().toJobExecutionResult(getClass().getClassLoader());
      default -> throw new IllegalArgumentException("unknown command " + command);
    }
    return "";
  }

  /** Runs a statement in batch mode and returns the first column, one row per line. */
  private String batch(String statement) throws Exception {
    var tables = TableEnvironment.create(EnvironmentSettings.newInstance().withConfiguration(config).inBatchMode().build());
    tables.executeSql(catalog);

    var lines = new StringJoiner("\n");
    tables.executeSql(statement).collect().forEachRemaining(row -> lines.add(String.valueOf(row.getField(0))));
    return lines.toString();
  }

  /** Starts an INSERT that reads the view events(seq), restoring the latest state if there is one. */
  private void start(String insert) throws Exception {
    var streaming = new Configuration(config);
    streaming.setString("execution.checkpointing.dir", STATE);
    streaming.setString("execution.checkpointing.interval", "3650d");
    streaming.setString("execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION");

    var env = StreamExecutionEnvironment.getExecutionEnvironment(streaming);
    var tables = StreamTableEnvironment.create(env, EnvironmentSettings.newInstance().withConfiguration(streaming).build());
    tables.executeSql(catalog);
    tables.createTemporaryView("events", tables.fromDataStream(env.addSource(new Events())).as("seq"));
    tables.createStatementSet().addInsertSql(insert).attachAsDataStream();

    var graph = env.getStreamGraph().getJobGraph();
    if (Files.exists(RESTORE_FROM)) {
      graph.setSavepointRestoreSettings(SavepointRestoreSettings.forPath(Files.readString(RESTORE_FROM)));
    }
    job = cluster.submitJob(graph).get().getJobID();
  }

  /** Reports whether every task is running. Throws the job's exception if it has failed. */
  private boolean running() throws Exception {
    var graph = cluster.getExecutionGraph(job).get();
    if (graph.getFailureInfo() != null) {
      throw new IllegalStateException(graph.getFailureInfo().getExceptionAsString());
    }
    for (var task : graph.getAllExecutionVertices()) {
      if (task.getExecutionState() != ExecutionState.RUNNING) {
        return false;
      }
    }
    return graph.getAllExecutionVertices().iterator().hasNext();
  }

  /** Emits 0, 1, 2 and so on, on request. Its position is part of every checkpoint. */
  public static final class Events implements SourceFunction<Long>, ListCheckpointed<Long> {
    private record Request(long end, CompletableFuture<Void> done) {}

    private static final BlockingQueue<Request> REQUESTS = new LinkedBlockingQueue<>();

    private volatile boolean canceled;
    private long next;

    static void emitUpTo(long end) throws Exception {
      var request = new Request(end, new CompletableFuture<>());
      REQUESTS.add(request);
      request.done().get(2, TimeUnit.MINUTES);
    }

    @Override
    public void run(SourceContext<Long> context) throws InterruptedException {
      while (!canceled) {
        Request request = REQUESTS.poll(100, TimeUnit.MILLISECONDS);
        if (request == null) {
          continue;
        }
        synchronized (context.getCheckpointLock()) {
          while (next < request.end()) {
            context.collect(next++);
          }
        }
        request.done().complete(null);
      }
    }

    @Override
    public void cancel() {
      canceled = true;
    }

    @Override
    public List<Long> snapshotState(long checkpoint, long timestamp) {
      return List.of(next);
    }

    @Override
    public void restoreState(List<Long> state) {
      next = state.get(0);
    }
  }
}
