package dynamo.siblings;

import java.security.SecureRandom;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.function.Function;
import java.util.function.Predicate;

/**
 * A shopping cart whose removed items stay removed. clients/README.md describes the format that all helpers share.
 *
 * @param itemsByTag the item of each addition, by the addition's unique tag. A removed item is the empty string.
 */
public record Cart(Map<String, String> itemsByTag) {
    public static final Cart EMPTY = new Cart(Map.of());
    public static final Codec<Cart> CODEC = Codec.text(Cart::encode, Cart::decode);
    private static final SecureRandom TAGS = new SecureRandom();

    public Cart {
        itemsByTag = Map.copyOf(itemsByTag);
    }

    /** The union of the carts, in which a removal wins over the addition with the same tag. */
    public static Cart merge(List<Cart> carts) {
        var merged = new HashMap<String, String>();
        for (var cart : carts) {
            cart.itemsByTag.forEach((tag, item) -> merged.merge(tag, item, (old, next) -> next.isEmpty() ? "" : old));
        }
        return new Cart(merged);
    }

    /** The distinct items, sorted. */
    public List<String> items() {
        return itemsByTag.values().stream().filter(item -> !item.isEmpty()).distinct().sorted().toList();
    }

    /** The tag is chosen once, so repeating the change neither adds twice nor undoes a removal. */
    public static Function<Optional<Cart>, Cart> add(String item) {
        // A lone surrogate has no UTF-8 form.
        if (!item.matches("[^\\n\\p{Cs}]+")) {
            throw new IllegalArgumentException("an item is one line of text");
        }
        var addition = new Cart(Map.of(HexFormat.of().toHexDigits(TAGS.nextLong()), item));
        return cart -> merge(List.of(cart.orElse(EMPTY), addition));
    }

    public static Function<Optional<Cart>, Cart> remove(String item) {
        return removeIf(item::equals);
    }

    /** Removes every item. Unlike a delete of the key, it keeps the record of removals. */
    public static Function<Optional<Cart>, Cart> clear() {
        return removeIf(held -> true);
    }

    private static Function<Optional<Cart>, Cart> removeIf(Predicate<String> matches) {
        return cart -> {
            var changed = new HashMap<>(cart.orElse(EMPTY).itemsByTag);
            changed.replaceAll((tag, held) -> matches.test(held) ? "" : held);
            return new Cart(changed);
        };
    }

    private static Cart decode(String stored) {
        var itemsByTag = new HashMap<String, String>();
        for (int start = 0; start < stored.length(); ) {
            int separator = stored.indexOf('=', start);
            int end = stored.indexOf('\n', start);
            if (separator <= start || end < separator) {
                throw new IllegalArgumentException("the value is not a cart");
            }
            itemsByTag.put(stored.substring(start, separator), stored.substring(separator + 1, end));
            start = end + 1;
        }
        return new Cart(itemsByTag);
    }

    private String encode() {
        var stored = new StringBuilder();
        new TreeMap<>(itemsByTag).forEach((tag, item) -> stored.append(tag).append('=').append(item).append('\n'));
        return stored.toString();
    }
}
