package dynamo.siblings;

import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.util.function.Function;

/** The stored form of values. {@code decode} parses one sibling, and throws if it cannot. */
public record Codec<T>(Function<T, byte[]> encode, Function<byte[], T> decode) {
    /** Stores values as UTF-8 text, such as JSON from the application's own mapper. */
    public static <T> Codec<T> text(Function<T, String> encode, Function<String, T> decode) {
        return new Codec<>(encode.andThen(Codec::bytes), decode.compose(Codec::string));
    }

    static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    /** The constructor of String would replace invalid bytes, and the next update would store that damage. */
    static String string(byte[] bytes) {
        try {
            return StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
        } catch (CharacterCodingException error) {
            throw new IllegalArgumentException("the value is not UTF-8", error);
        }
    }
}
