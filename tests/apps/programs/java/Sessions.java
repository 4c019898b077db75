import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.event.EventListener;
import org.springframework.data.redis.connection.Message;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.listener.KeyExpirationEventMessageListener;
import org.springframework.data.redis.listener.RedisMessageListenerContainer;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisIndexedHttpSession;
import org.springframework.session.events.SessionDeletedEvent;
import org.springframework.session.events.SessionExpiredEvent;

/**
 * Spring Data Redis and Spring Session. Of ten jobs, one is a session that expires, one a session that is deleted, and the others
 * are keys that expire. A job has run when Spring has announced that event. Spring itself turns the notifications on, at the one
 * server that it knows.
 */
@Configuration(proxyBeanMethods = false)
@EnableRedisIndexedHttpSession(maxInactiveIntervalInSeconds = 1)
public class Sessions {
    private static final Map<String, String> JOB_OF_SESSION = new ConcurrentHashMap<>();

    @Bean
    LettuceConnectionFactory connections() {
        String[] address = System.getenv("SERVER").split(":");
        return new LettuceConnectionFactory(address[0], Integer.parseInt(address[1]));
    }

    @Bean
    KeyExpirationEventMessageListener keys(RedisMessageListenerContainer container) {
        return new KeyExpirationEventMessageListener(container) {
            @Override
            protected void doHandleMessage(Message key) {
                if (key.toString().startsWith("job-")) Ledger.note("ran " + key);
            }
        };
    }

    @EventListener
    void expired(SessionExpiredEvent event) {
        String job = JOB_OF_SESSION.get(event.getSessionId());
        Ledger.note(isDeleted(job) ? "error " + job + " is announced as expired" : "ran " + job);
    }

    @EventListener
    void deleted(SessionDeletedEvent event) {
        String job = JOB_OF_SESSION.get(event.getSessionId());
        Ledger.note(isDeleted(job) ? "ran " + job : "error " + job + " is announced as deleted");
    }

    static boolean isDeleted(String job) {
        return job.endsWith("5");
    }

    static <S extends Session> void useSession(SessionRepository<S> sessions, String job) {
        S session = sessions.createSession();
        JOB_OF_SESSION.put(session.getId(), job);
        if (isDeleted(job)) session.setMaxInactiveInterval(Duration.ofHours(1));
        sessions.save(session);
        if (isDeleted(job)) sessions.deleteById(session.getId());
    }

    public static void main(String[] arguments) throws IOException, InterruptedException {
        Ledger.noteUncaughtErrors();
        var context = new AnnotationConfigApplicationContext(Sessions.class);
        var sessions = context.getBean(RedisIndexedSessionRepository.class);
        var redis = new StringRedisTemplate(context.getBean(LettuceConnectionFactory.class));
        Ledger.produce(job -> {
            if (job.endsWith("0") || isDeleted(job)) useSession(sessions, job);
            else redis.opsForValue().set(job, "", Duration.ofMillis(200));
        });
    }
}
