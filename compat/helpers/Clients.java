import dynamo.siblings.JedisTransport;
import dynamo.siblings.LettuceTransport;
import dynamo.siblings.SpringTransport;
import dynamo.siblings.Transport;
import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisURI;
import io.lettuce.core.protocol.ProtocolVersion;
import java.util.List;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.jedis.JedisConnectionFactory;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisPool;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.RedisProtocol;
import redis.clients.jedis.csc.CacheConfig;

/** Connects Driver. Each library has a class of its own, because the other libraries are not on its class path. */
final class Clients {
    private static final String HOST = "127.0.0.1";

    static Transport connect(String library, String mode, int port) {
        return switch (library) {
            case "jedis" -> OnJedis.connect(mode, port);
            case "lettuce" -> OnLettuce.connect(mode, port);
            default -> OnSpring.connect(library, mode, port);
        };
    }

    private static final class OnJedis {
        @SuppressWarnings("deprecation") // Many applications still have a JedisPool.
        static Transport connect(String mode, int port) {
            var address = new HostAndPort(HOST, port);
            var builder = RedisClient.builder().hostAndPort(address);
            var config = DefaultJedisClientConfig.builder();
            return switch (mode) {
                case "cluster" -> new JedisTransport(RedisClusterClient.create(address));
                case "pool" -> new JedisTransport(new JedisPool(HOST, port));
                case "resp2" -> new JedisTransport(
                        builder.clientConfig(config.protocol(RedisProtocol.RESP2).build()).build());
                case "cached" -> new JedisTransport(builder.clientConfig(config.protocol(RedisProtocol.RESP3).build())
                        .cacheConfig(CacheConfig.builder().build())
                        .build());
                default -> new JedisTransport(RedisClient.create(address));
            };
        }
    }

    private static final class OnLettuce {
        static Transport connect(String mode, int port) {
            var address = RedisURI.create(HOST, port);
            if (mode.equals("cluster")) {
                return new LettuceTransport(io.lettuce.core.cluster.RedisClusterClient.create(address).connect());
            }
            var client = io.lettuce.core.RedisClient.create(address);
            if (mode.equals("resp2")) {
                client.setOptions(ClientOptions.builder().protocolVersion(ProtocolVersion.RESP2).build());
            }
            return new LettuceTransport(client.connect());
        }
    }

    private static final class OnSpring {
        static Transport connect(String library, String mode, int port) {
            var single = new RedisStandaloneConfiguration(HOST, port);
            var cluster = new RedisClusterConfiguration(List.of(HOST + ":" + port));
            boolean isCluster = mode.equals("cluster");
            if (library.equals("spring-jedis")) {
                var factory = isCluster ? new JedisConnectionFactory(cluster) : new JedisConnectionFactory(single);
                factory.afterPropertiesSet();
                return new SpringTransport(factory);
            }
            var factory = isCluster ? new LettuceConnectionFactory(cluster) : new LettuceConnectionFactory(single);
            factory.afterPropertiesSet();
            var transport = new SpringTransport(factory);
            return transport;
        }
    }
}
