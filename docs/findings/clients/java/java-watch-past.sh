#!/usr/bin/env bash
# jetcd 0.8.6 for Java: a watch tells a change from before it began, once its connection has broken.
#
# Expected: a watch without a revision tells what changes from now on, also when its connection
# breaks and it has to begin anew.
# Instead: as long as it has told nothing, it begins anew at the revision that was the newest when
# it first began, and tells what was written there.
# Why it matters: who takes each change for an order carries out an old one when the network fails,
# or etcd is restarted.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

cat >"$work/pom.xml" <<'END'
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>finding.invalid</groupId>
  <artifactId>finding</artifactId>
  <version>0</version>
  <dependencies>
    <dependency>
      <groupId>io.etcd</groupId>
      <artifactId>jetcd-core</artifactId>
      <version>0.8.6</version>
    </dependency>
  </dependencies>
</project>
END
get "jetcd 0.8.6" mvn --batch-mode --file "$work/pom.xml" dependency:copy-dependencies \
    -Dmaven.repo.local="$work/maven" -DoutputDirectory="$work/libraries"
cat >"$work/Orders.java" <<'END'
import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

public class Orders {
    static final List<Socket> connections = new CopyOnWriteArrayList<>();

    static void pass(Socket from, Socket to) {
        new Thread(() -> {
            try (from; to) {
                from.getInputStream().transferTo(to.getOutputStream());
            } catch (IOException broken) {
                // The other end hears of it, for both are closed.
            }
        }).start();
    }

    /** A network that can break: what comes in goes on to etcd. */
    static void connect(ServerSocket network, String host, int port) {
        try {
            while (true) {
                var client = network.accept();
                var etcd = new Socket(host, port);
                connections.add(client);
                pass(client, etcd);
                pass(etcd, client);
            }
        } catch (IOException error) {
            throw new RuntimeException(error);
        }
    }

    static void put(Client client, String value) throws Exception {
        var key = ByteSequence.from("order", UTF_8);
        client.getKVClient().put(key, ByteSequence.from(value, UTF_8)).get();
    }

    public static void main(String[] arguments) throws Exception {
        var etcd = arguments[0].split(":");
        var network = new ServerSocket(0, 50, InetAddress.getByName(etcd[0]));
        new Thread(() -> connect(network, etcd[0], Integer.parseInt(etcd[1]))).start();
        var writer = Client.builder().endpoints("http://" + arguments[0]).build();
        var watcher = Client.builder()
            .endpoints("http://" + etcd[0] + ":" + network.getLocalPort()).build();

        put(writer, "old");
        watcher.getWatchClient().watch(ByteSequence.from("order", UTF_8), answer ->
            answer.getEvents().forEach(event ->
                System.out.println("told: " + event.getKeyValue().getValue())));
        Thread.sleep(1000);
        System.out.println("the connection breaks");
        for (var connection : connections) {
            connection.close();
        }
        Thread.sleep(3000);
        put(writer, "new");
        Thread.sleep(500);
        System.exit(0);
    }
}
END

start_etcd 3.6.17
shows java -Dslf4j.internal.verbosity=ERROR -cp "$work/libraries/*" \
    "$work/Orders.java" "$endpoint" <<'END'
the connection breaks
told: old
told: new
END
