import com.linecorp.armeria.server.Server;
import com.linecorp.armeria.server.ServerPort;
import io.unitycatalog.server.UnityCatalogServer;
import java.lang.reflect.Field;
import java.net.InetSocketAddress;

/** Starts Unity Catalog on the loopback interface. It has no setting for that. */
public class Launcher {
  public static void main(String[] args) throws Exception {
    UnityCatalogServer catalog = UnityCatalogServer.builder().port(Integer.getInteger("port")).build();
    Server server = (Server) field(UnityCatalogServer.class, "server").get(catalog);
    for (ServerPort port : server.config().ports()) {
      field(ServerPort.class, "localAddress").set(port, new InetSocketAddress("127.0.0.1", port.localAddress().getPort()));
    }
    catalog.start();
    if (!server.activePorts().keySet().stream().allMatch(address -> address.getAddress().isLoopbackAddress())) {
      System.err.println("not bound to loopback: " + server.activePorts());
      System.exit(1);
    }
    server.blockUntilShutdown();
  }

  private static Field field(Class<?> owner, String name) throws NoSuchFieldException {
    Field field = owner.getDeclaredField(name);
    field.setAccessible(true);
    return field;
  }
}
