import com.sun.management.OperatingSystemMXBean;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;

/** POST appends the request body to a file, and GET returns the file. GET /memory returns the memory size the JVM sees. */
public class Notes {
  private static final Path NOTES = Path.of("notes.txt").toAbsolutePath();

  public static void main(String[] arguments) throws IOException {
    var file = FileChannel.open(NOTES, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
    var server = HttpServer.create(new InetSocketAddress(8080), 0);
    server.createContext("/memory", exchange -> {
      var system = (OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();
      answer(exchange, (system.getTotalMemorySize() >> 20) + " MiB\n");
    });
    server.createContext("/", exchange -> {
      if (exchange.getRequestMethod().equals("POST")) {
        file.write(ByteBuffer.wrap(exchange.getRequestBody().readAllBytes()));
        // Sync before responding, so that an acknowledged note survives a power failure.
        file.force(true);
        answer(exchange, "kept\n");
      } else {
        answer(exchange, Files.readString(NOTES));
      }
    });
    server.start();
  }

  private static void answer(HttpExchange exchange, String text) throws IOException {
    exchange.sendResponseHeaders(200, 0);
    try (var body = exchange.getResponseBody()) {
      body.write(text.getBytes());
    }
  }
}
