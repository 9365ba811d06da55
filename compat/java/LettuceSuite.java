import io.lettuce.core.Consumer;
import io.lettuce.core.KeyValue;
import io.lettuce.core.ReadFrom;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScanArgs;
import io.lettuce.core.ScanIterator;
import io.lettuce.core.ScoredValue;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.SetArgs;
import io.lettuce.core.XReadArgs.StreamOffset;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.sync.RedisClusterCommands;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import io.lettuce.core.pubsub.StatefulRedisPubSubConnection;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.TreeMap;
import java.util.concurrent.LinkedBlockingQueue;

/** Lettuce with its default settings. */
final class LettuceSuite {
    private final Harness harness;
    private final RedisClient client;
    private final RedisClusterClient cluster;

    private LettuceSuite(Harness harness) {
        this.harness = harness;
        boolean isCluster = harness.mode() == Harness.Mode.CLUSTER;
        client = isCluster ? null : RedisClient.create();
        cluster = isCluster ? RedisClusterClient.create(List.of(uri(0), uri(1), uri(2))) : null;
    }

    private RedisURI uri(int number) {
        if (harness.mode() != Harness.Mode.SENTINEL) {
            return RedisURI.create(Harness.HOST, harness.port(number));
        }
        var all = harness.ports().stream().map(port -> Harness.HOST + ":" + port).toList();
        return RedisURI.create("redis-sentinel://" + String.join(",", all) + "#" + Harness.MASTER);
    }

    private RedisClusterCommands<String, String> connect(int number) {
        return cluster != null ? cluster.connect().sync() : client.connect(uri(number)).sync();
    }

    private StatefulRedisPubSubConnection<String, String> connectSubscriber() {
        return cluster != null ? cluster.connectPubSub() : client.connectPubSub(uri(2));
    }

    private RedisClusterCommands<String, String> connectToReplicas() {
        if (cluster != null) {
            var connection = cluster.connect();
            connection.setReadFrom(ReadFrom.REPLICA_PREFERRED);
            return connection.sync();
        }
        var connection = MasterReplica.connect(client, StringCodec.UTF8, uri(0));
        connection.setReadFrom(ReadFrom.REPLICA);
        return connection.sync();
    }

    /** Runs the GET and SET commands of standard input. See suites/drivers.py. */
    static void drive(Harness harness) {
        var redis = new LettuceSuite(harness).connect(0);
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            var words = lines.nextLine().split(" ");
            try {
                var reply = words[0].equals("GET") ? redis.get(words[1]) : redis.set(words[1], words[2]);
                System.out.println(reply == null ? "_" : "+" + reply);
            } catch (RedisException failure) {
                System.out.println("-" + failure.toString().replace('\n', ' '));
            }
        }
    }

    static void run(Harness harness) {
        var suite = new LettuceSuite(harness);
        harness.check("another_connection_reads_each_type", suite::types);
        harness.check("keys_of_all_nodes_are_listed_once", suite::manyKeys);
        harness.check("a_loaded_script_runs_on_every_key", suite::scripts);
        harness.check("a_group_reads_and_acknowledges", suite::streams);
        harness.check("subscribers_and_blocked_clients_are_served", suite::waiting);
        if (harness.mode() != Harness.Mode.CLUSTER) {
            harness.check("exec_fails_only_after_a_watched_write", suite::transactions);
        }
        if (harness.mode() != Harness.Mode.SINGLE) {
            harness.check("replicas_serve_reads", suite::replicas);
        }
    }

    private void types() {
        RedisClusterCommands<String, String> one = connect(0), other = connect(1);
        one.set(harness.key("string"), "1", SetArgs.Builder.nx().ex(600));
        Harness.equal(other.incr(harness.key("string")), 2L);
        Harness.equal(other.ttl(harness.key("string")) > 0, true);
        one.hset(harness.key("hash"), Map.of("a", "1", "b", "2"));
        Harness.equal(other.hgetall(harness.key("hash")), Map.of("a", "1", "b", "2"));
        Harness.equal(other.hexpire(harness.key("hash"), 600, "a", "c"), List.of(1L, -2L));
        one.zadd(harness.key("scores"), 1.5, "a");
        Harness.equal(other.zrangeWithScores(harness.key("scores"), 0, -1), List.of(ScoredValue.just(1.5, "a")));
        one.sadd(harness.key("set"), "a");
        Harness.equal(other.smismember(harness.key("set"), "a", "b"), List.of(true, false));
    }

    private void manyKeys() {
        var values = new TreeMap<String, String>();
        for (int number = 0; number < 30; number++) {
            values.put(harness.key("many:" + number), "value " + number);
        }
        connect(0).mset(values);
        var redis = connect(1);
        var keys = values.keySet().toArray(String[]::new);
        Harness.equal(redis.mget(keys).stream().map(KeyValue::getValue).toList(), List.copyOf(values.values()));
        var scan = ScanIterator.scan(redis, ScanArgs.Builder.matches(harness.key("many:*")));
        var listed = new ArrayList<String>();
        scan.forEachRemaining(listed::add);
        Harness.equal(listed.stream().sorted().toList(), List.of(keys));
        Harness.equal(redis.del(keys), 30L);
    }

    private void scripts() {
        var digest = connect(0).scriptLoad("return redis.call('incrby', KEYS[1], 7)");
        var redis = connect(1);
        for (int number = 0; number < 10; number++) {
            Harness.equal(redis.evalsha(digest, ScriptOutputType.INTEGER, harness.key("script:" + number)), 7L);
        }
    }

    @SuppressWarnings("unchecked") // xreadgroup takes generic varargs.
    private void streams() {
        RedisClusterCommands<String, String> one = connect(0), other = connect(1);
        var key = harness.key("stream");
        var id = one.xadd(key, Map.of("a", "1"));
        one.xgroupCreate(StreamOffset.from(key, "0"), "group");
        var read = other.xreadgroup(Consumer.from("group", "reader"), StreamOffset.lastConsumed(key));
        Harness.equal(read.get(0).getBody(), Map.of("a", "1"));
        Harness.equal(one.xpending(key, "group").getCount(), 1L);
        Harness.equal(one.xack(key, "group", id), 1L);
    }

    private void waiting() throws Exception {
        var key = harness.key("waiting");
        var messages = new LinkedBlockingQueue<String>();
        var subscriber = connectSubscriber();
        subscriber.addListener(new RedisPubSubAdapter<>() {
            @Override
            public void message(String channel, String message) {
                messages.add(message);
            }
        });
        RedisClusterCommands<String, String> one = connect(0), other = connect(1);
        subscriber.sync().subscribe(key);
        one.publish(key, "news");
        Harness.equal(Harness.next(messages), "news");
        Harness.concurrently(() -> Harness.equal(other.blpop(0, key).getValue(), "job"), () -> one.rpush(key, "job"));
    }

    private void transactions() {
        var redis = client.connect(uri(0)).sync();
        for (boolean interferes : List.of(true, false)) {
            redis.watch(harness.key("from"));
            if (interferes) {
                connect(1).set(harness.key("from"), "10");
            }
            redis.multi();
            redis.decr(harness.key("from"));
            redis.incr(harness.key("to"));
            Harness.equal(redis.exec().stream().toList(), interferes ? List.of() : List.of(9L, 1L));
        }
    }

    private void replicas() {
        var redis = connectToReplicas();
        for (int number = 0; number < 10; number++) {
            redis.set(harness.key("replica:" + number), "value");
            Harness.equal(redis.get(harness.key("replica:" + number)), "value");
        }
    }
}
