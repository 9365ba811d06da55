import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import java.util.stream.IntStream;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RateType;
import org.redisson.api.RedissonClient;
import org.redisson.api.TransactionOptions;
import org.redisson.api.map.event.EntryExpiredListener;
import org.redisson.api.options.LocalCachedMapOptions;
import org.redisson.config.Config;

/** Two Redisson clients with default settings, which share each object. */
final class RedissonSuite {
    private static final int ROUNDS = 10;

    private final Harness harness;
    private final RedissonClient one;
    private final RedissonClient other;

    RedissonSuite(Harness harness) {
        this.harness = harness;
        one = connect(harness, 0);
        other = connect(harness, 1);
    }

    static RedissonClient connect(Harness harness, int number) {
        var config = new Config();
        var all = harness.ports().stream().map(port -> "redis://" + Harness.HOST + ":" + port).toArray(String[]::new);
        switch (harness.mode()) {
            case SINGLE -> config.useSingleServer().setAddress(all[number % all.length]);
            case SENTINEL -> config.useSentinelServers().setMasterName(Harness.MASTER).addSentinelAddress(all);
            case CLUSTER -> config.useClusterServers().addNodeAddress(all);
        }
        return Redisson.create(config);
    }

    void run() {
        harness.check("a_lock_excludes", () -> excludes(client -> client.getLock(harness.key("lock"))));
        harness.check("a_fair_lock_excludes", () -> excludes(client -> client.getFairLock(harness.key("fair"))));
        harness.check("a_fenced_lock_excludes", () -> excludes(client -> client.getFencedLock(harness.key("fenced"))));
        harness.check("readers_share_a_lock_and_keep_a_writer_out", this::readWriteLock);
        harness.check("a_lease_ends", this::lease);
        harness.check("a_semaphore_and_a_latch_wake_their_waiters", this::semaphoreAndLatch);
        harness.check("a_blocking_queue_keeps_its_order", this::blockingQueue);
        harness.check("delayed_and_priority_queues_deliver", this::otherQueues);
        harness.check("map_entries_expire_and_a_listener_is_told", this::expiringMap);
        harness.check("native_map_entries_expire", this::nativeExpiringMap);
        harness.check("a_local_cache_follows_another_client", this::localCache);
        harness.check("a_rate_limit_is_shared", this::rateLimiter);
        harness.check("batches_and_transactions_commit", this::batchAndTransaction);
    }

    private void excludes(Function<RedissonClient, RLock> open) throws Exception {
        var count = new AtomicInteger();
        Function<RLock, Harness.Action> increment = lock -> () -> {
            for (int round = 0; round < ROUNDS; round++) {
                lock.lock();
                int before = count.get();
                Harness.equal(lock.getHoldCount(), 1);
                count.set(before + 1);
                lock.unlock();
            }
        };
        Harness.concurrently(increment.apply(open.apply(one)), increment.apply(open.apply(other)));
        Harness.equal(count.get(), 2 * ROUNDS);
    }

    private void readWriteLock() {
        var mine = one.getReadWriteLock(harness.key("shared"));
        var theirs = other.getReadWriteLock(harness.key("shared"));
        mine.readLock().lock();
        Harness.equal(theirs.readLock().tryLock(), true);
        theirs.readLock().unlock();
        Harness.equal(theirs.writeLock().tryLock(), false);
        mine.readLock().unlock();
        Harness.equal(theirs.writeLock().tryLock(), true);
    }

    private void lease() throws Exception {
        one.getLock(harness.key("lease")).lock(300, MILLISECONDS);
        Harness.equal(other.getLock(harness.key("lease")).tryLock(Harness.TIMEOUT_S, SECONDS), true);
        Harness.equal(one.getLock(harness.key("lease")).tryLock(), false);
    }

    private void semaphoreAndLatch() throws Exception {
        String semaphore = harness.key("semaphore"), latch = harness.key("latch");
        Harness.equal(other.getSemaphore(semaphore).tryAcquire(), false);
        Harness.concurrently(other.getSemaphore(semaphore)::acquire, one.getSemaphore(semaphore)::release);
        Harness.equal(one.getSemaphore(semaphore).availablePermits(), 0);
        Harness.equal(one.getCountDownLatch(latch).trySetCount(1), true);
        Harness.concurrently(other.getCountDownLatch(latch)::await, one.getCountDownLatch(latch)::countDown);
    }

    private void blockingQueue() throws Exception {
        var key = harness.key("queue");
        Harness.Action consume = () -> {
            for (int job = 0; job < ROUNDS; job++) {
                Harness.equal(other.getBlockingQueue(key).take(), job);
            }
        };
        Harness.concurrently(consume, () -> IntStream.range(0, ROUNDS).forEach(one.getBlockingQueue(key)::add));
        Harness.equal(one.getBlockingQueue(key).size(), 0);
    }

    @SuppressWarnings("deprecation") // Applications still use the delayed queue.
    private void otherQueues() throws Exception {
        one.getDelayedQueue(one.getBlockingQueue(harness.key("delayed"))).offer("job", 200, MILLISECONDS);
        Harness.equal(Harness.next(other.getBlockingQueue(harness.key("delayed"))), "job");
        one.getPriorityQueue(harness.key("priority")).addAll(List.of(3, 1, 2));
        Harness.equal(other.getPriorityQueue(harness.key("priority")).readAll(), List.of(1, 2, 3));
    }

    private void expiringMap() throws Exception {
        var expired = new LinkedBlockingQueue<Object>();
        var theirs = other.getMapCache(harness.key("cache"));
        theirs.addListener((EntryExpiredListener<Object, Object>) event -> expired.add(event.getKey()));
        var mine = one.getMapCache(harness.key("cache"));
        mine.put("long", 1, 600, SECONDS);
        mine.put("short", 2, 200, MILLISECONDS);
        Harness.equal(Harness.next(expired), "short");
        Harness.equal(theirs.readAllMap(), Map.of("long", 1));
    }

    private void nativeExpiringMap() throws Exception {
        var mine = one.getMapCacheNative(harness.key("native"));
        mine.put("long", 1, Duration.ofMinutes(10));
        mine.put("short", 2, Duration.ofMillis(200));
        Harness.becomes(other.getMapCacheNative(harness.key("native"))::readAllMap, Map.of("long", 1));
    }

    private void localCache() throws Exception {
        var mine = one.getLocalCachedMap(LocalCachedMapOptions.name(harness.key("local")));
        mine.put("a", 1);
        Harness.equal(mine.getCachedMap(), Map.of("a", 1));
        other.getLocalCachedMap(LocalCachedMapOptions.name(harness.key("local"))).put("a", 2);
        Harness.becomes(() -> mine.get("a"), 2);
    }

    private void rateLimiter() {
        var mine = one.getRateLimiter(harness.key("rate"));
        mine.trySetRate(RateType.OVERALL, 3, Duration.ofMinutes(10));
        Harness.equal(other.getRateLimiter(harness.key("rate")).tryAcquire(2), true);
        Harness.equal(List.of(mine.tryAcquire(), mine.tryAcquire()), List.of(true, false));
    }

    private void batchAndTransaction() {
        var batch = one.createBatch();
        IntStream.range(0, 3).forEach(it -> batch.getAtomicLong(harness.key("batch:" + it)).addAndGetAsync(it));
        Harness.equal(batch.execute().getResponses(), List.of(0L, 1L, 2L));
        Harness.equal(other.getKeys().deleteByPattern(harness.key("batch:*")), 3L);
        var transaction = one.createTransaction(TransactionOptions.defaults());
        transaction.getMap(harness.key("orders")).put("a", 1);
        transaction.getBucket(harness.key("latest")).set("a");
        transaction.commit();
        Harness.equal(other.getMap(harness.key("orders")).get(other.getBucket(harness.key("latest")).get()), 1);
    }
}
