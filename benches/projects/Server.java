import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import org.apache.commons.codec.binary.Base32;

/** Makes a service of the library that the benchmark builds. */
public class Server {
    public static void main(String[] arguments) throws Exception {
        var server = HttpServer.create(new InetSocketAddress(arguments[0], Integer.parseInt(arguments[1])), 0);
        server.createContext("/", exchange -> {
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody().write(new Base32().encode("foobar".getBytes()));
            exchange.close();
        });
        server.start();
    }
}
