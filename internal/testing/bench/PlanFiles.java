import org.apache.iceberg.BaseTable;
import org.apache.iceberg.FileScanTask;
import org.apache.iceberg.Files;
import org.apache.iceberg.StaticTableOperations;
import org.apache.iceberg.io.FileIO;
import org.apache.iceberg.io.InputFile;
import org.apache.iceberg.io.OutputFile;

/** Plans a full scan of the table in the given metadata file, and prints the number of data files. */
public class PlanFiles {
  public static void main(String[] args) throws Exception {
    var table = new BaseTable(new StaticTableOperations(args[0], new LocalIO()), "t");

    long files = 0;
    try (var tasks = table.newScan().ignoreResiduals().planFiles()) {
      for (FileScanTask task : tasks) {
        files++;
      }
    }
    System.out.println(files);
  }

  /** Reads local files without the cost of starting Hadoop. */
  static class LocalIO implements FileIO {
    @Override
    public InputFile newInputFile(String location) {
      return Files.localInput(location);
    }

    @Override
    public OutputFile newOutputFile(String location) {
      throw new UnsupportedOperationException("read-only");
    }

    @Override
    public void deleteFile(String location) {
      throw new UnsupportedOperationException("read-only");
    }
  }
}
