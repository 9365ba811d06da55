import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;

/**
 * Runs the lines `acquire KIND KEY LEASE_MS` and `release KIND KEY` on Redisson's locks. See suites/drivers.py.
 *
 * <p>The locks are reentrant, so each attempt has a new thread. Otherwise it could enter the lock of a failed attempt.
 */
final class LockDriver {
    static void drive(RedissonClient client) throws InterruptedException {
        var thread = Executors.newSingleThreadExecutor();
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            var words = input.nextLine().split(" ");
            RLock lock = switch (words[1]) {
                case "plain" -> client.getLock(words[2]);
                case "fenced" -> client.getFencedLock(words[2]);
                case "write" -> client.getReadWriteLock(words[2]).writeLock();
                default -> throw new IllegalArgumentException("unknown kind of lock " + words[1]);
            };
            Callable<String> request = Executors.callable(lock::unlock, "+OK");
            if (words[0].equals("acquire")) {
                thread.shutdown();
                thread = Executors.newSingleThreadExecutor();
                request = () -> lock.tryLock(0, Long.parseLong(words[3]), MILLISECONDS) ? "+OK" : "_";
            }
            try {
                System.out.println(thread.submit(request).get());
            } catch (ExecutionException failure) {
                System.out.println("-" + failure.getCause().toString().replaceAll("\\s", " "));
            }
        }
    }
}
