import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeoutException;

/** The counter of README.md with jetcd, which uses grpc-java and Netty. */
public final class Counter {
    private static final ByteSequence KEY = ByteSequence.from("/counter", UTF_8);

    public static void main(String[] arguments) throws Exception {
        try (Client client = Client.builder().endpoints(arguments[0].split(",")).build()) {
            KV kv = client.getKVClient();
            long first = kv.put(KEY, bytes(0)).get().getHeader().getRevision();
            var seen = new LinkedBlockingQueue<Integer>();
            client.getWatchClient().watch(KEY, WatchOption.builder().withRevision(first).build(),
                response -> response.getEvents().forEach(it -> seen.add(number(it.getKeyValue()))));
            int count = seen.take();
            System.out.println("watching");

            for (int increments = 0; increments < 30; ) {
                Thread.sleep(200);
                try {
                    KeyValue found = kv.get(KEY).get(1, SECONDS).getKvs().get(0);
                    count = number(found) + 1;
                    var revision = CmpTarget.modRevision(found.getModRevision());
                    var txn = kv.txn().If(new Cmp(KEY, Cmp.Op.EQUAL, revision))
                        .Then(Op.put(KEY, bytes(count), PutOption.DEFAULT));
                    increments += txn.commit().get(1, SECONDS).isSucceeded() ? 1 : 0;
                } catch (ExecutionException | TimeoutException error) {
                    System.out.println(error);
                }
            }
            while (seen.take() < count) {}
            System.out.println("counted to " + count);
        }
    }

    private static ByteSequence bytes(int number) {
        return ByteSequence.from(Integer.toString(number), UTF_8);
    }

    private static int number(KeyValue kv) {
        return Integer.parseInt(kv.getValue().toString(UTF_8));
    }
}
