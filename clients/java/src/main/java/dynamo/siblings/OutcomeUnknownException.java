package dynamo.siblings;

/** The write was not acknowledged, and may still take effect. */
public final class OutcomeUnknownException extends RuntimeException {
    private static final long serialVersionUID = 1;

    OutcomeUnknownException(RuntimeException cause) {
        super("the write may still take effect: " + cause.getMessage(), cause);
    }
}
