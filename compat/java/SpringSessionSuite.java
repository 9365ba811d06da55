import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.Session;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisIndexedHttpSession;
import org.springframework.session.events.AbstractSessionEvent;

/** Two instances of a Spring application that share their sessions. Spring itself turns keyspace events on. */
final class SpringSessionSuite {
    /** Enough for every node to be the seat of some session. */
    private static final int SESSIONS = 12;

    @EnableRedisIndexedHttpSession
    static class Application {}

    private static LettuceConnectionFactory connections(Harness harness, int number) {
        var all = Set.copyOf(harness.ports().stream().map(port -> Harness.HOST + ":" + port).toList());
        return switch (harness.mode()) {
            case SINGLE -> new LettuceConnectionFactory(Harness.HOST, harness.port(number));
            case SENTINEL -> new LettuceConnectionFactory(new RedisSentinelConfiguration(Harness.MASTER, all));
            case CLUSTER -> new LettuceConnectionFactory(new RedisClusterConfiguration(all));
        };
    }

    private static RedisIndexedSessionRepository start(Harness harness, int number, BlockingQueue<String> events) {
        var context = new AnnotationConfigApplicationContext();
        context.registerBean(LettuceConnectionFactory.class, () -> connections(harness, number));
        context.register(Application.class);
        context.addApplicationListener(event -> {
            if (event instanceof AbstractSessionEvent change) {
                events.add(change.getClass().getSimpleName() + " " + change.getSessionId());
            }
        });
        context.refresh();
        return context.getBean(RedisIndexedSessionRepository.class);
    }

    static void run(Harness harness) {
        var events = new LinkedBlockingQueue<String>();
        run(harness, start(harness, 0, new LinkedBlockingQueue<>()), start(harness, 1, events), events);
    }

    private static <S extends Session> void run(
            Harness harness,
            FindByIndexNameSessionRepository<S> one,
            FindByIndexNameSessionRepository<S> other,
            BlockingQueue<String> events) {
        harness.check("another_instance_sees_a_login_and_a_logout", () -> {
            var user = harness.key("user");
            var session = one.createSession();
            session.setAttribute(FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME, user);
            session.setAttribute("cart", 3);
            one.save(session);
            Harness.equal(Harness.next(events), "SessionCreatedEvent " + session.getId());
            Harness.equal(other.findById(session.getId()).getAttribute("cart"), 3);
            Harness.equal(other.findByPrincipalName(user).keySet(), Set.of(session.getId()));
            one.deleteById(session.getId());
            Harness.equal(Harness.next(events), "SessionDeletedEvent " + session.getId());
            Harness.equal(other.findById(session.getId()), null);
        });
        harness.check("each_expiry_raises_one_event", () -> {
            var wanted = new TreeSet<String>();
            for (int number = 0; number < SESSIONS; number++) {
                var session = one.createSession();
                session.setMaxInactiveInterval(Duration.ofSeconds(2));
                one.save(session);
                wanted.add("SessionCreatedEvent " + session.getId());
                wanted.add("SessionExpiredEvent " + session.getId());
            }
            Harness.becomes(() -> events.stream().sorted().toList(), List.copyOf(wanted));
        });
        harness.check("a_session_keeps_its_attributes_under_a_new_id", () -> {
            var session = one.createSession();
            session.setAttribute("cart", 4);
            one.save(session);
            String before = session.getId(), after = session.changeSessionId();
            one.save(session);
            Harness.equal(other.findById(before), null);
            Harness.equal(other.findById(after).getAttribute("cart"), 4);
        });
    }
}
