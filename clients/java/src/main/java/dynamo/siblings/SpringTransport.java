package dynamo.siblings;

import io.lettuce.core.AbstractRedisAsyncCommands;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.springframework.dao.DataAccessResourceFailureException;
import org.springframework.data.redis.RedisConnectionFailureException;
import org.springframework.data.redis.connection.RedisClusterConnection;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.jedis.JedisConnection;
import org.springframework.data.redis.connection.lettuce.LettuceConnection;

/**
 * Sends commands through Spring Data Redis, on Lettuce or on Jedis. Each command gets a connection from the factory, so
 * it is no part of a template's pipeline or transaction.
 */
public final class SpringTransport implements Transport {
    private final RedisConnectionFactory factory;

    public SpringTransport(RedisConnectionFactory factory) {
        this.factory = Objects.requireNonNull(factory, "factory");
    }

    @Override
    public Object send(String command, byte[] key, List<byte[]> arguments) {
        try (var connection = factory.getConnection()) {
            if (connection instanceof LettuceConnection lettuce) {
                try {
                    return OnLettuce.transport(lettuce).send(command, key, arguments);
                } catch (RuntimeException error) {
                    throw Objects.requireNonNullElse(factory.translateExceptionIfPossible(error), error);
                }
            }
            if (connection instanceof RedisClusterConnection cluster) {
                return sendToJedisCluster(cluster, command, key, arguments);
            }
            if (connection instanceof JedisConnection jedis) {
                return jedis.execute(command, Stream.concat(Stream.of(key), arguments.stream()).toArray(byte[][]::new));
            }
            throw new UnsupportedOperationException("expected Lettuce or Jedis, but got " + connection.getClass());
        }
    }

    /**
     * Spring's `execute` never sends a command twice, unlike Jedis itself. But it reaches only the nodes of Jedis's
     * map, and does not renew that. So if the node is unknown, a read through Jedis gets it redirected to that node.
     */
    private static Object sendToJedisCluster(
            RedisClusterConnection cluster, String command, byte[] key, List<byte[]> arguments) {
        try {
            return cluster.execute(command, key, arguments);
        } catch (RedisConnectionFailureException error) {
            // The node is known. Jedis would retry the read, and only delay this error.
            throw error;
        } catch (DataAccessResourceFailureException error) {
            try {
                cluster.keyCommands().type(key);
            } catch (RuntimeException other) {
                // The caller must not take a refusal of the read for one of its write.
                error.addSuppressed(other);
            }
            throw error;
        }
    }

    /** This is a class of its own, so that an application on Jedis does not load Lettuce. */
    private static final class OnLettuce {
        /** Spring's own `execute` would keep only the last string of a reply, and could send the command twice. */
        static Transport transport(LettuceConnection connection) {
            var commands = (AbstractRedisAsyncCommands<?, ?>) connection.getNativeConnection();
            return new LettuceTransport(commands.getConnection());
        }
    }
}
