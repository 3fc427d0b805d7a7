import java.io.FileInputStream;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.Arrays;
import java.util.List;
import java.util.TreeMap;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** Prints one line for each response. Arguments: CA-FILE ORIGIN REQUEST... */
final class Probe {
    public static void main(String[] arguments) throws Exception {
        var client = HttpClient.newBuilder().sslContext(trust(arguments[0])).build();
        for (var line : List.of(arguments).subList(2, arguments.length)) {
            var fields = line.split(" ");
            var upload = new byte[Integer.parseInt(fields[2])];
            for (int at = 0; at < upload.length; at++) {
                upload[at] = (byte) (at % 251);
            }
            var request = HttpRequest.newBuilder(URI.create(arguments[1] + fields[1]))
                .method(fields[0], HttpRequest.BodyPublishers.ofByteArray(upload));
            if (fields.length > 3) {
                request.header(fields[3], fields[4]);
            }
            var response = client.sendAsync(request.build(), HttpResponse.BodyHandlers.ofByteArray())
                .get(20, TimeUnit.SECONDS);
            var headers = new TreeMap<>(response.headers().map());
            headers.keySet().removeAll(List.of("date", "etag", "last-modified"));
            System.out.printf("%s %d %s %d%n",
                response.version(), response.statusCode(), headers, Arrays.hashCode(response.body()));
        }
    }

    private static SSLContext trust(String caFile) throws Exception {
        var store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (var file = new FileInputStream(caFile)) {
            store.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(file));
        }
        var managers = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        managers.init(store);
        var context = SSLContext.getInstance("TLS");
        context.init(null, managers.getTrustManagers(), null);
        return context;
    }
}
