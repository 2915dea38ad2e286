import java.lang.management.ManagementFactory;
import java.math.BigDecimal;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.BaseTable;
import org.apache.iceberg.StaticTableOperations;
import org.apache.iceberg.aws.s3.S3FileIO;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.expressions.Expressions;
import org.apache.iceberg.hadoop.HadoopFileIO;
import org.apache.iceberg.io.FileIO;

/** Queries TPC-H orders with Iceberg's generic reader. Reader in queries.py describes the protocol. */
public class ReadOrders {
  public static void main(String[] args) throws Exception {
    var stores = new HashMap<String, FileIO>();
    for (var input = new Scanner(System.in); input.hasNext(); ) {
      FileIO store = stores.computeIfAbsent(input.next(), ReadOrders::connect);
      String metadata = input.next();
      String filter = input.next();
      String value = input.next();

      double start = cpuSeconds();
      var query = IcebergGenerics.read(new BaseTable(new StaticTableOperations(metadata, store), "orders"));
      switch (filter) {
        case "since" -> query.select("o_totalprice", "o_orderdate").where(Expressions.greaterThanOrEqual("o_orderdate", value));
        case "o_orderdate" -> query.select("o_totalprice", "o_orderdate").where(Expressions.equal(filter, value));
        default -> query.where(Expressions.<Object>equal(filter, value.matches("[0-9]+") ? Long.valueOf(value) : value));
      }

      long count = 0;
      var total = BigDecimal.ZERO;
      try (var rows = query.build()) {
        for (var row : rows) {
          count++;
          total = total.add((BigDecimal) row.getField("o_totalprice"));
        }
      }
      System.out.println(count + " " + total + " " + (cpuSeconds() - start));
    }
    System.exit(0);
  }

  private static FileIO connect(String address) {
    if (address.equals("local")) {
      return new HadoopFileIO(new Configuration());
    }
    var store = new S3FileIO();
    store.initialize(Map.of("s3.endpoint", "http://" + address, "s3.path-style-access", "true"));
    return store;
  }

  /** Returns the CPU time of the Java threads, which excludes the JIT compiler and the garbage collector. */
  private static double cpuSeconds() {
    var threads = ManagementFactory.getThreadMXBean();
    return Arrays.stream(threads.getAllThreadIds()).map(threads::getThreadCpuTime).sum() / 1e9;
  }
}
