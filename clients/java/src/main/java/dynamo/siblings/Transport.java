package dynamo.siblings;

import java.util.List;

/** Sends commands through one client library. Threads may share it. */
public interface Transport {
    /**
     * Sends a command to the node of its key, and throws the client's exception if it fails.
     *
     * @return the whole reply, made of {@code byte[]}, String, Long, null, List and Map.Entry
     */
    Object send(String command, byte[] key, List<byte[]> arguments);
}
