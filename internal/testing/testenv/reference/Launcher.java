import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.HashMap;
import java.util.concurrent.locks.ReentrantReadWriteLock;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.compression.server.CompressionHandler;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.server.Server;

/**
 * Serves Iceberg's reference REST catalog on a loopback port, because RESTCatalogServer always
 * listens on all interfaces. The arguments are catalog properties in the form key=value.
 */
public class Launcher {
  public static void main(String[] args) throws Exception {
    var properties = new HashMap<String, String>();
    for (String arg : args) {
      String[] pair = arg.split("=", 2);
      properties.put(pair[0], pair[1]);
    }
    var catalog = new JdbcCatalog();
    catalog.initialize("reference", properties);

    var context = new ServletContextHandler();
    context.addServlet(new Servlet(new RESTCatalogAdapter(catalog)), "/*");
    context.insertHandler(new CompressionHandler());

    var server = new Server(new InetSocketAddress("127.0.0.1", Integer.getInteger("port")));
    server.setHandler(context);
    server.start();
    server.join();
  }

  /**
   * Runs each request to /transactions/commit, which DuckDB uses, in isolation. If one races with
   * another commit, RESTCatalogAdapter drops its changes and still reports success.
   */
  static class Servlet extends RESTCatalogServlet {
    private final ReentrantReadWriteLock commits = new ReentrantReadWriteLock();

    Servlet(RESTCatalogAdapter adapter) {
      super(adapter);
    }

    @Override
    protected void doPost(HttpServletRequest request, HttpServletResponse response) throws IOException {
      boolean isTransaction = request.getRequestURI().endsWith("/transactions/commit");
      var lock = isTransaction ? commits.writeLock() : commits.readLock();
      lock.lock();
      try {
        super.doPost(request, response);
      } finally {
        lock.unlock();
      }
    }
  }
}
