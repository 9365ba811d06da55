import io.lettuce.core.RedisURI;
import io.lettuce.core.ScanArgs;
import io.lettuce.core.ScanIterator;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.sync.RedisAdvancedClusterCommands;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.Scanner;
import java.util.concurrent.LinkedBlockingQueue;

/** Runs the requests of suites/cluster_changes.py through Lettuce. */
final class ChangesDriver {
    private final RedisClusterClient client;
    private final RedisAdvancedClusterCommands<String, String> redis;
    private final LinkedBlockingQueue<String> heard = new LinkedBlockingQueue<>();

    private ChangesDriver(Harness harness) {
        client = RedisClusterClient.create(
                harness.ports().stream().map(port -> RedisURI.create(Harness.HOST, port)).toList());
        redis = client.connect().sync();
    }

    static void drive(Harness harness) throws InterruptedException {
        var driver = new ChangesDriver(harness);
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            try {
                System.out.println("+" + driver.run(lines.nextLine().split(" ")));
            } catch (RuntimeException failure) {
                System.out.println("-" + failure.toString().replace('\n', ' '));
            }
        }
    }

    private Object run(String[] words) throws InterruptedException {
        return switch (words[0]) {
            case "SCAN" -> scan(Long.parseLong(words[1]));
            case "KEYS" -> redis.keys("*").size();
            case "DBSIZE" -> redis.dbsize();
            case "SSUBSCRIBE" -> subscribe(words[1]);
            case "HEARD" -> {
                var messages = new ArrayList<String>();
                heard.drainTo(messages);
                yield String.join(",", messages);
            }
            case "SPUBLISH" -> redis.spublish(words[1], words[2]);
            case "SET" -> redis.set(words[1], words[2]);
            default -> redis.get(words[1]);
        };
    }

    private int scan(long pauseMs) throws InterruptedException {
        var seen = new HashSet<String>();
        for (var keys = ScanIterator.scan(redis, ScanArgs.Builder.limit(20)); keys.hasNext(); ) {
            seen.add(keys.next());
            Thread.sleep(pauseMs);
        }
        return seen.size();
    }

    private String subscribe(String channel) {
        var connection = client.connectPubSub();
        connection.addListener(new RedisPubSubAdapter<>() {
            @Override
            public void smessage(String from, String message) {
                heard.add(message);
            }

            // Lettuce itself follows no channel to another node.
            @Override
            public void sunsubscribed(String from, long count) {
                connection.async().ssubscribe(from);
            }
        });
        connection.sync().ssubscribe(channel);
        return "OK";
    }
}
