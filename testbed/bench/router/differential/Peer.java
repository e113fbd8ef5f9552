import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.charset.StandardCharsets;
import java.util.Objects;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Java's server and client for the differential test. `differential.rs` describes the contract. */
final class Peer {
    private Peer() {}

    private static void serve(HttpExchange exchange) throws IOException {
        try (exchange) {
            String path = exchange.getRequestURI().getPath().substring(1);
            if (path.matches("[0-9]+")) {
                exchange.sendResponseHeaders(Integer.parseInt(path), -1);
                return;
            }
            for (int number = 0; path.equals("cookies") && number < 150; number++) {
                exchange.getResponseHeaders().add("Set-Cookie", "c" + number + "=v");
            }
            byte[] body = exchange.getRequestBody().readAllBytes();
            String query = Objects.toString(exchange.getRequestURI().getQuery(), "");
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody().write((path.equals("echo") ? query : "done").getBytes(StandardCharsets.UTF_8));
            exchange.getResponseBody().write(body);
        }
    }

    private static String request(HttpClient client, String[] words) throws InterruptedException {
        byte[] body = new byte[Integer.parseInt(words[2])];
        HttpRequest.BodyPublisher publisher = words[3].equals("chunked")
                ? BodyPublishers.ofInputStream(() -> new ByteArrayInputStream(body))
                : BodyPublishers.ofByteArray(body);
        try {
            HttpRequest request = HttpRequest.newBuilder(URI.create(words[1]))
                    .method(words[0], publisher)
                    .expectContinue(words[3].equals("expect"))
                    .build();
            HttpResponse<byte[]> response = client.sendAsync(request, BodyHandlers.ofByteArray()).get(10, TimeUnit.SECONDS);
            return response.statusCode() + " " + response.body().length;
        } catch (ExecutionException | TimeoutException | IllegalArgumentException error) {
            return error.toString().replace('\n', ' ');
        }
    }

    public static void main(String[] args) throws IOException, InterruptedException {
        if (args.length > 0) {
            HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(args[0])), 0);
            server.createContext("/", Peer::serve);
            server.start();
            return;
        }
        HttpClient client = HttpClient.newHttpClient();
        for (String line : new String(System.in.readAllBytes(), StandardCharsets.UTF_8).split("\n")) {
            System.out.println(request(client, line.split(" ")));
        }
    }
}
