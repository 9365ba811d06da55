import java.io.PrintWriter;
import java.io.StringWriter;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;

/** Runs the cases of one library in one mode, and reports them as suites/harness.py does. */
record Harness(String library, Mode mode, List<Integer> ports) {
    static final String HOST = "127.0.0.1";
    static final String MASTER = "mymaster";
    static final int TIMEOUT_S = 60;

    enum Mode { SINGLE, SENTINEL, CLUSTER }

    interface Action {
        void run() throws Exception;
    }

    /** Arguments: a library, `driver`, `changes` or `locks`; then a mode, and the ports of the nodes. */
    public static void main(String[] arguments) {
        var ports = List.of(arguments).stream().skip(2).map(Integer::valueOf).toList();
        var harness = new Harness(arguments[0], Mode.valueOf(arguments[1].toUpperCase()), ports);
        try {
            switch (harness.library) {
                case "driver" -> LettuceSuite.drive(harness);
                case "changes" -> ChangesDriver.drive(harness);
                case "locks" -> LockDriver.drive(RedissonSuite.connect(harness, 0));
                case "lettuce" -> LettuceSuite.run(harness);
                case "redisson" -> new RedissonSuite(harness).run();
                case "spring_session" -> SpringSessionSuite.run(harness);
                default -> throw new IllegalArgumentException("unknown library " + harness.library);
            }
        } catch (Throwable failure) {
            failure.printStackTrace();
            System.exit(1);
        }
        // The threads of the clients would keep the process alive.
        System.exit(0);
    }

    /** Clients take the nodes in turn. */
    int port(int client) {
        return ports.get(client % ports.size());
    }

    String key(String name) {
        return library + ":" + mode + ":" + name;
    }

    void check(String name, Action action) {
        long start = System.nanoTime();
        var trace = new StringWriter();
        try {
            concurrently(action);
        } catch (Exception failure) {
            failure.printStackTrace(new PrintWriter(trace));
        }
        var detail = new StringBuilder();
        trace.toString().chars().forEach(unit -> detail.append(String.format("\\u%04x", unit)));
        System.out.printf(
                "@case {\"outcome\": \"%s\", \"name\": \"%s[%s,%s]\", \"detail\": \"%s\", \"seconds\": %s}%n",
                detail.isEmpty() ? "passed" : "failed", name, library, mode.name().toLowerCase(), detail,
                (System.nanoTime() - start) / 1e9);
    }

    static void concurrently(Action... actions) throws Exception {
        var tasks = new ArrayList<FutureTask<Void>>();
        for (var action : actions) {
            var task = new FutureTask<Void>(() -> {
                action.run();
                return null;
            });
            tasks.add(task);
            new Thread(task).start();
        }
        for (var task : tasks) {
            task.get(2 * TIMEOUT_S, TimeUnit.SECONDS);
        }
    }

    static void equal(Object got, Object wanted) {
        if (!Objects.equals(got, wanted)) {
            throw new AssertionError("got " + got + ", wanted " + wanted);
        }
    }

    static void becomes(Callable<Object> read, Object wanted) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(TIMEOUT_S);
        Object got;
        while (!Objects.equals(got = read.call(), wanted) && System.nanoTime() < deadline) {
            Thread.sleep(50);
        }
        equal(got, wanted);
    }

    static <T> T next(BlockingQueue<T> queue) throws InterruptedException {
        return queue.poll(TIMEOUT_S, TimeUnit.SECONDS);
    }
}
