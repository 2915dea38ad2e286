import java.time.*;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.iceberg.*;
import org.apache.iceberg.catalog.Namespace;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.data.*;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.deletes.EqualityDeleteWriter;
import org.apache.iceberg.expressions.*;
import org.apache.iceberg.io.*;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.types.Types;

/** Writes a table that is partitioned by time, and deletes its old rows. events.go documents the commands. */
final class Events {
  static final Instant CENTER = Instant.parse("2020-01-01T00:00:00Z");
  static final List<Duration> DISTANCES = List.of(Duration.ZERO, Duration.ofNanos(1), Duration.ofNanos(1000), Duration.ofMinutes(45), Duration.ofHours(11),
      Duration.ofHours(25), Duration.ofDays(40), Duration.ofDays(400), Duration.ofDays(18_300));

  static JdbcCatalog catalog;
  static Table table;
  static Random random;
  static int version;
  static long nextId;

  static String run(String command, String[] arguments) throws Exception {
    if (command.equals("create")) {
      create(arguments);
      return "";
    }

    table.refresh();
    switch (command) {
      case "write" -> write();
      case "partition" -> partitionBy(arguments[0]);
      case "read" -> {
        return rows(table.currentSnapshot().snapshotId(), Expressions.alwaysTrue());
      }
      case "select-newer" -> {
        return rows(Long.parseLong(arguments[0]), Expressions.or(Expressions.isNull("ts"), Expressions.greaterThanOrEqual("ts", literal(arguments[1]))));
      }
      case "delete-older" -> {
        table.manageSnapshots().createBranch("java", Long.parseLong(arguments[0])).commit();
        // Unlike SQL, Iceberg's expressions order null before every value.
        Expression older = Expressions.and(Expressions.notNull("ts"), Expressions.lessThan("ts", literal(arguments[1])));
        table.newDelete().deleteFromRowFilter(older).toBranch("java").commit();
        String kept = rows(table.snapshot("java").snapshotId(), Expressions.alwaysTrue());
        table.manageSnapshots().removeBranch("java").commit();
        return kept;
      }
      default -> {
        return Changes.run(table, command, arguments);
      }
    }
    return "";
  }

  static void create(String[] arguments) throws Exception {
    if (catalog != null) {
      catalog.close();
    }
    catalog = Oracle.localCatalog(arguments[0]);
    Changes.lastSeen.clear();
    version = Integer.parseInt(arguments[1]);
    random = new Random(Long.parseLong(arguments[3]));
    Schema schema = new Schema(Oracle.SCHEMA.findField("id"), Types.NestedField.optional(2, "ts", Types.fromPrimitiveString(arguments[2])), Oracle.SCHEMA.findField("s"));
    catalog.createNamespace(Namespace.of("db"));
    table = catalog.createTable(TableIdentifier.of("db", "t"), schema, PartitionSpec.builderFor(schema).bucket("id", 2).build(),
        "file://" + arguments[0] + "/t", Map.of("format-version", arguments[1]));
  }

  static void partitionBy(String transform) {
    UpdatePartitionSpec update = table.updateSpec();
    table.spec().fields().stream().filter(f -> f.sourceId() == 2 && !f.transform().isVoid()).forEach(f -> update.removeField(f.name()));
    switch (transform) {
      case "hour" -> update.addField(Expressions.hour("ts"));
      case "day" -> update.addField(Expressions.day("ts"));
      case "month" -> update.addField(Expressions.month("ts"));
      case "year" -> update.addField(Expressions.year("ts"));
      case "identity" -> update.addField("ts");
      default -> {}
    }
    update.commit();
  }

  /** Appends rows. From format version 2, it then deletes some of them by position, and upserts others. */
  static void write() throws Exception {
    Map<PartitionKey, List<Record>> partitions = new LinkedHashMap<>();
    for (int i = 0; i < 6; i++) {
      Instant time = CENTER.plus(DISTANCES.get(random.nextInt(DISTANCES.size())).multipliedBy(random.nextInt(3) == 0 ? 1 : -1));
      Object ts = random.nextInt(10) == 0 ? null : value(time);
      for (int j = 0; j < 3; j++) {
        Record row = GenericRecord.create(table.schema()).copy("id", nextId++, "ts", ts, "s", "old");
        if (table.schema().findField("extra") != null) {
          row.setField("extra", i);
        }
        PartitionKey key = new PartitionKey(table.spec(), table.schema());
        key.partition(new InternalRecordWrapper(table.schema().asStruct()).wrap(row));
        partitions.computeIfAbsent(key, _ -> new ArrayList<>()).add(row);
      }
    }

    AppendFiles append = table.newAppend();
    List<Runnable> changes = new ArrayList<>();
    RowDelta delta = table.newRowDelta();
    for (var partition : partitions.entrySet()) {
      DataFile file = data(partition.getKey(), partition.getValue());
      append.appendFile(file);
      switch (version == 1 ? 0 : random.nextInt(4)) {
        case 1 -> {
          DeleteFile deletes = Oracle.deletePosition(table, String.valueOf(version), file, 0);
          changes.add(() -> delta.addDeletes(deletes));
        }
        case 2 -> {
          Record row = partition.getValue().getLast().copy("s", "new");
          DeleteFile deletes = deleteKey(partition.getKey(), row);
          DataFile replacement = data(partition.getKey(), List.of(row));
          changes.add(() -> delta.addDeletes(deletes).addRows(replacement));
        }
        default -> {}
      }
    }
    append.commit();
    if (!changes.isEmpty()) {
      changes.forEach(Runnable::run);
      delta.validateFromSnapshot(table.currentSnapshot().snapshotId()).commit();
    }
  }

  static DataFile data(PartitionKey partition, List<Record> rows) throws Exception {
    DataWriter<Record> writer = Oracle.writers(table).newDataWriter(Oracle.files(table, FileFormat.PARQUET).newOutputFile(), table.spec(), partition);
    try (writer) {
      rows.forEach(writer::write);
    }
    return writer.toDataFile();
  }

  static DeleteFile deleteKey(PartitionKey partition, Record row) throws Exception {
    EqualityDeleteWriter<Record> writer =
        Oracle.writers(table).newEqualityDeleteWriter(Oracle.files(table, FileFormat.PARQUET).newOutputFile(), table.spec(), partition);
    try (writer) {
      writer.write(GenericRecord.create(Oracle.SCHEMA.select("id")).copy("id", row.getField("id")));
    }
    return writer.toDeleteFile();
  }

  static Object value(Instant time) {
    String type = table.schema().findType("ts").toString();
    OffsetDateTime utc = (type.endsWith("_ns") ? time : time.truncatedTo(java.time.temporal.ChronoUnit.MICROS)).atOffset(ZoneOffset.UTC);
    return type.equals("date") ? utc.toLocalDate() : type.contains("tz") ? utc : utc.toLocalDateTime();
  }

  static String literal(String time) {
    return value(Instant.parse(time)).toString();
  }

  static String rows(long snapshot, Expression filter) throws Exception {
    StringBuilder out = new StringBuilder();
    try (CloseableIterable<Record> rows = IcebergGenerics.read(table).useSnapshot(snapshot).where(filter).build()) {
      rows.forEach(row -> out.append(row.get(0) + "," + row.get(1) + "," + row.get(2) + "\n"));
    }
    return out.toString();
  }
}
