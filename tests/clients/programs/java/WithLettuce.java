import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisCommandTimeoutException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.SocketOptions;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.models.partitions.RedisClusterNode.NodeFlag;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicReference;

/** Lettuce. The mode {@code cluster-scan} also sends commands without keys. */
final class WithLettuce {
    private static final Duration TIMEOUT = Duration.ofMillis(Rows.TIMEOUT_MS);
    private static final SocketOptions SOCKET = SocketOptions.builder().connectTimeout(TIMEOUT).build();

    private WithLettuce() {}

    public static void main(String[] rows) {
        Rows.run(rows, mode -> mode.startsWith("cluster") ? cluster(mode) : single(mode));
    }

    private static RedisURI uri(String text) {
        RedisURI uri = RedisURI.create(text);
        uri.setTimeout(TIMEOUT);
        uri.getSentinels().forEach(sentinel -> sentinel.setTimeout(TIMEOUT));
        return uri;
    }

    @SuppressWarnings("deprecation") // Version 7 has the triggers on by default.
    private static ClusterTopologyRefreshOptions refresh() {
        return ClusterTopologyRefreshOptions.builder()
                .enableAllAdaptiveRefreshTriggers()
                .adaptiveRefreshTriggersTimeout(Duration.ofMillis(100))
                .refreshTriggersReconnectAttempts(1)
                .enablePeriodicRefresh(Duration.ofSeconds(1)) // A timeout is no trigger.
                .build();
    }

    private static Rows.Push cluster(String mode) {
        var client = RedisClusterClient.create(Rows.addresses("NODES").stream().map(node -> uri("redis://" + node)).toList());
        // Commands wait for a dead node for as long as the topology has it.
        var options = ClusterClientOptions.builder().nodeFilter(node -> !node.is(NodeFlag.FAIL));
        client.setOptions(options.socketOptions(SOCKET).topologyRefreshOptions(refresh()).build());
        var commands = client.connect().sync();
        return (key, number) -> {
            if (mode.endsWith("-scan")) {
                commands.scan();
                commands.dbsize();
                commands.keys("none");
            }
            commands.rpush(key, number);
        };
    }

    private static Rows.Push single(String mode) {
        String sentinels = "redis-sentinel://" + System.getenv("SENTINELS") + "#mymaster";
        var client = RedisClient.create(uri(mode.startsWith("sentinel") ? sentinels : "redis://" + Rows.addresses("NODES").get(0)));
        client.setOptions(ClientOptions.builder().socketOptions(SOCKET).build());
        var connection = new AtomicReference<>(client.connect());
        return (key, number) -> {
            try {
                connection.get().sync().rpush(key, number);
            } catch (RedisCommandTimeoutException error) {
                // The library keeps a connection that has fallen silent.
                connection.getAndSet(client.connect()).closeAsync();
                throw error;
            }
        };
    }
}
