import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.event.EventListener;
import org.springframework.core.NestedExceptionUtils;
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
 * Spring Data Redis and Spring Session. A job is a key that expires, or one time in ten a session. It has run when Spring has
 * announced the expiry. Spring itself turns the notifications on, at the one node that it knows.
 */
@Configuration(proxyBeanMethods = false)
@EnableRedisIndexedHttpSession(maxInactiveIntervalInSeconds = 1)
public class Expiries {
    private static final Map<String, String> JOB_OF_SESSION = new ConcurrentHashMap<>();

    static void note(String line) {
        try {
            Files.writeString(Path.of(System.getenv("LEDGER")), line.replace('\n', ' ') + "\n", StandardOpenOption.APPEND);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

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
                if (key.toString().startsWith("job-")) note("ran " + key);
            }
        };
    }

    @EventListener
    void expired(SessionExpiredEvent event) {
        note("ran " + JOB_OF_SESSION.get(event.getSessionId()));
    }

    @EventListener
    void deleted(SessionDeletedEvent event) {
        note("error " + JOB_OF_SESSION.get(event.getSessionId()) + " is announced as deleted");
    }

    static <S extends Session> void createSession(SessionRepository<S> sessions, String job) {
        S session = sessions.createSession();
        JOB_OF_SESSION.put(session.getId(), job);
        sessions.save(session);
    }

    public static void main(String[] arguments) throws IOException, InterruptedException {
        var context = new AnnotationConfigApplicationContext(Expiries.class);
        var sessions = context.getBean(RedisIndexedSessionRepository.class);
        var redis = new StringRedisTemplate(context.getBean(LettuceConnectionFactory.class));
        var jobs = new BufferedReader(new InputStreamReader(System.in));
        for (String job = jobs.readLine(); job != null; job = jobs.readLine()) {
            try {
                if (job.endsWith("0")) createSession(sessions, job);
                else redis.opsForValue().set(job, "", Duration.ofMillis(200));
                note("accepted " + job);
            } catch (RuntimeException error) {
                note("refused " + job + " " + NestedExceptionUtils.getMostSpecificCause(error));
            }
        }
        // The last expiries are still to come.
        Thread.currentThread().join();
    }
}
