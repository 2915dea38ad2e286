import java.net.InetSocketAddress;
import java.util.HashMap;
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
    context.addServlet(new RESTCatalogServlet(new RESTCatalogAdapter(catalog)), "/*");
    context.insertHandler(new CompressionHandler());

    var server = new Server(new InetSocketAddress("127.0.0.1", Integer.getInteger("port")));
    server.setHandler(context);
    server.start();
    server.join();
  }
}
