import com.google.gson.Gson;
import dynamo.siblings.Cart;
import dynamo.siblings.Codec;
import dynamo.siblings.OutcomeUnknownException;
import dynamo.siblings.Siblings;
import dynamo.siblings.Transport;
import dynamo.siblings.WrongTypeException;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;

/** Runs the Java helper for tests/system/compat/helpers/driver.rs, which describes the arguments and the lines. */
record Driver(Transport transport) {
    private static final Gson GSON = new Gson();
    private static final Codec<List<String>> JSON =
            Codec.text(GSON::toJson, json -> List.of(GSON.fromJson(json, String[].class)));

    public static void main(String[] arguments) {
        var driver = new Driver(Clients.connect(arguments[0], arguments[1], Integer.parseInt(arguments[2])));
        var output = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        input.lines().forEach(line -> output.println(driver.answer(line.split(" ", -1))));
        // The threads of the clients would keep the process alive.
        System.exit(0);
    }

    private static List<String> union(List<List<String>> lists) {
        return lists.stream().flatMap(List::stream).distinct().sorted().toList();
    }

    private String answer(String[] words) {
        try {
            var items = words[2].startsWith("cart-")
                    ? Optional.of(runCart(words[2], words[3], words[4].replace('|', '\n')))
                    : run(Long.parseLong(words[0]), Long.parseLong(words[1]), words[2], words[3], words[4]);
            return items.map(found -> "ok " + String.join(" ", found)).orElse("missing");
        } catch (WrongTypeException error) {
            return "wrongtype";
        } catch (OutcomeUnknownException error) {
            return "unknown";
        } catch (RuntimeException error) {
            return "error " + GSON.toJson(error.toString());
        }
    }

    private Optional<List<String>> run(long retryMs, long ttlMs, String verb, String key, String item) {
        var wishes = new Siblings<>(transport, Driver::union, JSON).withRetryFor(Duration.ofMillis(retryMs));
        if (ttlMs > 0) {
            wishes = wishes.withTtl(Duration.ofMillis(ttlMs));
        }
        if (verb.equals("delete")) {
            wishes.delete(key);
            return Optional.of(List.of());
        }
        if (verb.equals("get")) {
            return wishes.get(key);
        }
        return Optional.of(
                wishes.update(key, old -> Stream.concat(old.orElse(List.of()).stream(), Stream.of(item)).toList()));
    }

    private List<String> runCart(String verb, String key, String item) {
        var carts = new Siblings<>(transport, Cart::merge, Cart.CODEC);
        switch (verb) {
            case "cart-add" -> carts.update(key, Cart.add(item));
            case "cart-remove" -> carts.update(key, Cart.remove(item));
            case "cart-clear" -> carts.update(key, Cart.clear());
            default -> {
                var items = carts.get(key).orElse(Cart.EMPTY).items();
                return items;
            }
        }
        return List.of();
    }
}
