package dynamo.siblings;

import io.lettuce.core.LettuceFutures;
import io.lettuce.core.api.StatefulConnection;
import io.lettuce.core.codec.ByteArrayCodec;
import io.lettuce.core.output.NestedMultiOutput;
import io.lettuce.core.protocol.AsyncCommand;
import io.lettuce.core.protocol.Command;
import io.lettuce.core.protocol.CommandArgs;
import io.lettuce.core.protocol.ProtocolKeyword;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/** Sends commands through Lettuce. They bypass the connection's codec, so any codec will do. */
public final class LettuceTransport implements Transport {
    private record Keyword(String text) implements ProtocolKeyword {
        @Override
        public byte[] getBytes() {
            return Codec.bytes(text);
        }

        @Override
        public String toString() {
            return text;
        }
    }

    private final StatefulConnection<byte[], byte[]> connection;

    /** Takes a connection to a single server or to a cluster. No thread may use it for MULTI. */
    @SuppressWarnings("unchecked") // Each command brings its own codec.
    public LettuceTransport(StatefulConnection<?, ?> connection) {
        this.connection = (StatefulConnection<byte[], byte[]>) Objects.requireNonNull(connection, "connection");
    }

    @Override
    public Object send(String command, byte[] key, List<byte[]> arguments) {
        var words = new CommandArgs<>(ByteArrayCodec.INSTANCE).addKey(key).addValues(arguments);
        return readWholeReply(output -> {
            var pending = new AsyncCommand<>(new Command<>(new Keyword(command), output, words));
            connection.dispatch(pending);
            return LettuceFutures.awaitOrCancel(pending, connection.getTimeout().toNanos(), TimeUnit.NANOSECONDS);
        });
    }

    /** Runs a command with an output that keeps nested arrays. */
    static Object readWholeReply(Function<NestedMultiOutput<byte[], byte[]>, Object> execute) {
        var reply = (List<?>) execute.apply(new NestedMultiOutput<>(ByteArrayCodec.INSTANCE));
        // That output wraps a single value in a list. The helper's commands never return an array of one.
        return reply.size() == 1 ? reply.get(0) : reply;
    }
}
