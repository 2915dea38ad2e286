import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.net.InetSocketAddress;

/** Serves a test's commands over HTTP. The path is the command, and the body is its argument. */
final class Commands {
  static final int PORT = Integer.getInteger("port");

  interface Handler {
    String run(String command, String argument) throws Exception;
  }

  static void serve(Handler handler) throws IOException {
    HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", PORT), 0);
    server.createContext("/", exchange -> {
      String command = exchange.getRequestURI().getPath().substring(1);
      String argument = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
      StringWriter response = new StringWriter();
      int status = 200;
      try {
        response.write(command.isEmpty() ? "ready" : handler.run(command, argument));
      } catch (Throwable e) {
        status = 500;
        e.printStackTrace(new PrintWriter(response));
      }

      exchange.sendResponseHeaders(status, 0);
      exchange.getResponseBody().write(response.toString().getBytes(UTF_8));
      exchange.close();
    });
    server.start();
  }
}
