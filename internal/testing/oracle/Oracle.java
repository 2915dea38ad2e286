import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.iceberg.*;
import org.apache.iceberg.catalog.Namespace;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.data.*;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.deletes.*;
import org.apache.iceberg.expressions.Expressions;
import org.apache.iceberg.io.*;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.RESTCatalog;
import org.apache.iceberg.types.Conversions;
import org.apache.iceberg.types.Types;

/** Reads and writes tables with Iceberg Java. oracle.go documents the commands. */
public final class Oracle {
  static final Schema SCHEMA = new Schema(
      Types.NestedField.required(1, "id", Types.LongType.get()),
      Types.NestedField.optional(2, "p", Types.StringType.get()),
      Types.NestedField.optional(3, "s", Types.StringType.get()));

  public static void main(String[] args) throws Exception {
    Commands.serve((command, argument) -> {
      String[] lines = argument.split("\n", -1);
      switch (command) {
        case "create":
          return create(lines[0], lines[1]);
        case "read":
          return read(lines[0], lines[1]);
        case "delete-in-partition":
          try (JdbcCatalog catalog = localCatalog(lines[0])) {
            return deleteInPartition(catalog.loadTable(TableIdentifier.of("db", "t")), lines[1]);
          }
        case "frame":
          return Frames.check(lines[0], lines[1]);
        case "upserts":
          return Rewrites.run(lines[0], List.of(lines).subList(1, lines.length).toArray(String[]::new));
        case "events":
          return Events.run(lines[0], List.of(lines).subList(1, lines.length).toArray(String[]::new));
        case "expire":
          try (JdbcCatalog catalog = localCatalog(lines[0])) {
            return expire(catalog.loadTable(TableIdentifier.of("db", "t")));
          }
        default:
          try (RESTCatalog catalog = restCatalog(List.of(lines).subList(1, lines.length))) {
            Table table = catalog.loadTable(TableIdentifier.parse(lines[0]));
            return command.equals("expire-in-lake") ? expire(table) : rows(table, "");
          }
      }
    });
  }

  static JdbcCatalog localCatalog(String dir) {
    JdbcCatalog catalog = new JdbcCatalog(properties -> new LocalIO(), null, true);
    catalog.initialize("test", Map.of("uri", "jdbc:sqlite:" + dir + "/catalog.db", "warehouse", "file://" + dir, "jdbc.schema-version", "V1"));
    return catalog;
  }

  static RESTCatalog restCatalog(List<String> settings) {
    Map<String, String> properties = new HashMap<>();
    for (String setting : settings) {
      String[] sides = setting.split("=", 2);
      properties.put(sides[0], sides[1]);
    }
    RESTCatalog catalog = new RESTCatalog();
    catalog.initialize("lake", properties);
    return catalog;
  }

  static String expire(Table table) {
    table.expireSnapshots().expireOlderThan(System.currentTimeMillis()).commit();
    return "";
  }

  static String read(String metadata, String filter) throws Exception {
    Table table = new BaseTable(new StaticTableOperations(metadata, new LocalIO()), "t") {
      @Override
      public TableScan newScan() {
        return super.newScan().option(TableProperties.SPLIT_SIZE, "512"); // Small files are split too.
      }
    };
    return rows(table, filter);
  }

  static String rows(Table table, String filter) throws Exception {
    IcebergGenerics.ScanBuilder scan = IcebergGenerics.read(table);
    if (!filter.isEmpty()) {
      String[] sides = filter.split("=", 2);
      scan = scan.where(Expressions.equal(sides[0], Conversions.fromPartitionString(table.schema().findType(sides[0]), sides[1])));
    }

    StringBuilder out = new StringBuilder();
    try (CloseableIterable<Record> rows = scan.build()) {
      for (Record row : rows) {
        List<String> values = new ArrayList<>();
        for (int i = 0; i < table.schema().columns().size(); i++) {
          values.add(String.valueOf(row.get(i)));
        }
        out.append(String.join(",", values)).append('\n');
      }
    }
    return out.toString();
  }

  static String create(String dir, String version) throws Exception {
    try (JdbcCatalog catalog = localCatalog(dir)) {
      catalog.createNamespace(Namespace.of("db"));
      Table table = catalog.createTable(TableIdentifier.of("db", "t"), SCHEMA, PartitionSpec.builderFor(SCHEMA).identity("p").build(),
          "file://" + dir + "/t", Map.of("format-version", version));

      DataFile first = data(table, "a", 10);
      table.newAppend().appendFile(first).appendFile(data(table, "b", 20)).commit();
      table.newAppend().appendFile(data(table, "a", 30)).appendFile(data(table, "b", 40)).commit();
      table.newRowDelta().addDeletes(deletePosition(table, version, first, 1)).commit();
      table.newRowDelta().addDeletes(deleteKey(table, "b", 21)).addRows(data(table, "b", 50)).commit();
      return "";
    }
  }

  /** Writes four rows in two row groups. */
  static DataFile data(Table table, String p, long firstId) throws Exception {
    DataWriter<Record> writer = writers(table).newDataWriter(files(table, FileFormat.PARQUET).newOutputFile(), table.spec(), partition(table, p));
    try (writer) {
      for (long id = firstId; id < firstId + 4; id++) {
        writer.write(GenericRecord.create(SCHEMA).copy("id", id, "p", p, "s", "s" + id));
      }
    }
    return writer.toDataFile();
  }

  static DeleteFile deletePosition(Table table, String version, DataFile file, long position) throws Exception {
    PartitionSpec spec = table.specs().get(file.specId());
    if (version.equals("3")) {
      DVFileWriter writer = new BaseDVFileWriter(files(table, FileFormat.PUFFIN), path -> null);
      try (writer) {
        writer.delete(file.location(), position, spec, file.partition());
      }
      return writer.result().deleteFiles().get(0);
    }

    PositionDeleteWriter<Record> writer =
        writers(table).newPositionDeleteWriter(files(table, FileFormat.PARQUET).newOutputFile(), spec, file.partition());
    try (writer) {
      writer.write(PositionDelete.<Record>create().set(file.location(), position));
    }
    return writer.toDeleteFile();
  }

  static String deleteInPartition(Table table, String p) throws Exception {
    List<String> paths = new ArrayList<>();
    try (CloseableIterable<FileScanTask> tasks = table.newScan().filter(Expressions.equal("p", p)).planFiles()) {
      tasks.forEach(task -> paths.add(task.file().location()));
    }
    paths.sort(null);

    PositionDeleteWriter<Record> writer =
        writers(table).newPositionDeleteWriter(files(table, FileFormat.PARQUET).newOutputFile(), table.spec(), partition(table, p));
    try (writer) {
      paths.forEach(path -> writer.write(PositionDelete.<Record>create().set(path, 0)));
    }
    table.newRowDelta().addDeletes(writer.toDeleteFile()).commit();
    return "";
  }

  static DeleteFile deleteKey(Table table, String p, long id) throws Exception {
    EqualityDeleteWriter<Record> writer =
        writers(table).newEqualityDeleteWriter(files(table, FileFormat.PARQUET).newOutputFile(), table.spec(), partition(table, p));
    try (writer) {
      writer.write(GenericRecord.create(SCHEMA.select("id")).copy("id", id));
    }
    return writer.toDeleteFile();
  }

  static FileWriterFactory<Record> writers(Table table) {
    return new GenericFileWriterFactory.Builder(table)
        .equalityFieldIds(new int[] {1})
        .equalityDeleteRowSchema(SCHEMA.select("id"))
        .writerProperties(Map.of(
            TableProperties.PARQUET_ROW_GROUP_SIZE_BYTES, "1",
            TableProperties.PARQUET_ROW_GROUP_CHECK_MIN_RECORD_COUNT, "2",
            TableProperties.PARQUET_ROW_GROUP_CHECK_MAX_RECORD_COUNT, "2"))
        .build();
  }

  static OutputFileFactory files(Table table, FileFormat format) {
    return OutputFileFactory.builderFor(table, 0, 0).format(format).build();
  }

  static StructLike partition(Table table, String p) {
    return GenericRecord.create(table.spec().partitionType()).copy("p", p);
  }

  /** Trusts recorded file sizes, as the implementations for object stores do. */
  static final class LocalIO implements FileIO {
    public InputFile newInputFile(String location) {
      return newInputFile(location, Files.localInput(location).getLength());
    }

    public InputFile newInputFile(String location, long length) {
      InputFile file = Files.localInput(location);
      return new InputFile() {
        public long getLength() { return length; }
        public SeekableInputStream newStream() { return file.newStream(); }
        public String location() { return location; }
        public boolean exists() { return file.exists(); }
      };
    }

    public OutputFile newOutputFile(String location) {
      OutputFile file = Files.localOutput(location.replaceFirst("^file:", ""));
      return new OutputFile() {
        public PositionOutputStream create() { return file.create(); }
        public PositionOutputStream createOrOverwrite() { return file.createOrOverwrite(); }
        public String location() { return location; }
        public InputFile toInputFile() { return newInputFile(location); }
      };
    }

    public void deleteFile(String location) {
      new java.io.File(location.replaceFirst("^file:", "")).delete();
    }

    public Map<String, String> properties() {
      return Map.of();
    }
  }
}
