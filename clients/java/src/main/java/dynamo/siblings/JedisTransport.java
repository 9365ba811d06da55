package dynamo.siblings;

import java.util.List;
import java.util.function.Function;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.util.Pool;

/** Sends commands through Jedis, which applies neither its key preprocessor nor its client-side cache to them. */
public final class JedisTransport implements Transport {
    private final Function<CommandArguments, Object> execute;

    /** Takes a RedisClient, a RedisClusterClient or any other subclass. */
    public JedisTransport(UnifiedJedis client) {
        execute = client::executeCommand;
    }

    /** Takes a JedisPool, and borrows a connection for each command. */
    public JedisTransport(Pool<Jedis> pool) {
        execute = command -> {
            try (var jedis = pool.getResource()) {
                return jedis.getConnection().executeCommand(command);
            }
        };
    }

    @Override
    public Object send(String command, byte[] key, List<byte[]> arguments) {
        return execute.apply(new CommandArguments(() -> Codec.bytes(command)).key(key).addObjects(arguments));
    }
}
