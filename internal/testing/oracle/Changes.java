import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.iceberg.*;
import org.apache.iceberg.data.*;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.deletes.*;
import org.apache.iceberg.io.*;
import org.apache.iceberg.types.Types;

/** Changes single rows and the schema of the table of Events, in any partition spec. events.go documents the commands. */
final class Changes {
  record Place(FileScanTask task, long position, Object ts) {}

  /** Where each row was when it was last read, by its ID. */
  static final Map<Long, Place> lastSeen = new HashMap<>();

  static String run(Table table, String command, String[] arguments) throws Exception {
    switch (command) {
      case "read-with-ids" -> {
        return read(table);
      }
      case "delete-key", "upsert" -> deleteKey(table, Long.parseLong(arguments[0]), command.equals("upsert"));
      case "delete-position" -> deletePosition(table, lastSeen.get(Long.parseLong(arguments[0])));
      case "toggle-extra" -> {
        UpdateSchema update = table.updateSchema();
        (table.schema().findField("extra") == null ? update.addColumn("extra", Types.IntegerType.get()) : update.deleteColumn("extra")).commit();
      }
      default -> throw new IllegalArgumentException(command);
    }
    return "";
  }

  static String read(Table table) throws Exception {
    Map<String, FileScanTask> tasks = new HashMap<>();
    try (CloseableIterable<FileScanTask> planned = table.newScan().planFiles()) {
      planned.forEach(task -> tasks.put(task.file().location(), task));
    }
    List<Types.NestedField> columns = new ArrayList<>(table.schema().columns());
    columns.addAll(List.of(MetadataColumns.FILE_PATH, MetadataColumns.ROW_POSITION));
    if (Events.version > 2) {
      columns.add(MetadataColumns.ROW_ID);
    }

    StringBuilder out = new StringBuilder();
    try (CloseableIterable<Record> rows = IcebergGenerics.read(table).project(new Schema(columns)).build()) {
      for (Record row : rows) {
        lastSeen.put((Long) row.getField("id"), new Place(tasks.get(row.getField("_file").toString()), (Long) row.getField("_pos"), row.getField("ts")));
        out.append(row.getField("id") + "," + row.getField("ts") + "," + row.getField("s") + "," + row.getField("extra") + "," + row.getField("_row_id") + "\n");
      }
    }
    return out.toString();
  }

  static void deleteKey(Table table, long id, boolean addsRow) throws Exception {
    Place place = lastSeen.get(id);
    PartitionSpec spec = table.specs().get(place.task.file().specId());
    StructLike partition = place.task.file().partition();
    EqualityDeleteWriter<Record> deletes = Oracle.writers(table).newEqualityDeleteWriter(Oracle.files(table, FileFormat.PARQUET).newOutputFile(), spec, partition);
    try (deletes) {
      deletes.write(GenericRecord.create(Oracle.SCHEMA.select("id")).copy("id", id));
    }

    RowDelta delta = table.newRowDelta().addDeletes(deletes.toDeleteFile());
    if (addsRow) {
      DataWriter<Record> data = Oracle.writers(table).newDataWriter(Oracle.files(table, FileFormat.PARQUET).newOutputFile(), spec, partition);
      try (data) {
        data.write(GenericRecord.create(table.schema()).copy("id", id, "ts", place.ts, "s", "upserted"));
      }
      delta.addRows(data.toDataFile());
    }
    delta.commit();
  }

  static void deletePosition(Table table, Place place) throws Exception {
    DataFile file = place.task.file();
    if (place.task.deletes().stream().anyMatch(deletes -> deletes.format() == FileFormat.PUFFIN)) {
      return;
    }
    DeleteFile deletes = Oracle.deletePosition(table, String.valueOf(Events.version), file, place.position);
    table.newRowDelta().addDeletes(deletes).validateFromSnapshot(table.currentSnapshot().snapshotId()).commit();
  }
}
