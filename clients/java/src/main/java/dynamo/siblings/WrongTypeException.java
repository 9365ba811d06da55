package dynamo.siblings;

/** The key holds a collection. Nothing was written. */
public final class WrongTypeException extends RuntimeException {
    private static final long serialVersionUID = 1;

    WrongTypeException(String key) {
        super("the key \"" + key + "\" holds a collection");
    }
}
