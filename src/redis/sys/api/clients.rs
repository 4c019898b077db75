//! What the module API shows of a connected client, by its id.

use super::{OK, lock};
use redis_module::raw;

/// Whether a connected client is connected over TLS.
pub fn talks_tls(client: u64) -> bool {
    has_any_flag(client, raw::REDISMODULE_CLIENTINFO_FLAG_SSL)
}

/// Whether a connected client is between `MULTI` and `EXEC`.
pub fn is_in_transaction(client: u64) -> bool {
    has_any_flag(client, raw::REDISMODULE_CLIENTINFO_FLAG_MULTI)
}

/// Whether a connected client waits in a command.
pub fn is_blocked(client: u64) -> bool {
    has_any_flag(client, raw::REDISMODULE_CLIENTINFO_FLAG_BLOCKED)
}

/// Whether the server has neither queued nor postponed a command of the client.
pub fn has_run_all(client: u64) -> bool {
    !has_any_flag(client, raw::REDISMODULE_CLIENTINFO_FLAG_MULTI | raw::REDISMODULE_CLIENTINFO_FLAG_BLOCKED)
}

pub fn is_subscribed(client: u64) -> bool {
    has_any_flag(client, raw::REDISMODULE_CLIENTINFO_FLAG_PUBSUB)
}

pub fn is_tracking(client: u64) -> bool {
    has_any_flag(client, raw::REDISMODULE_CLIENTINFO_FLAG_TRACKING)
}

fn has_any_flag(client: u64, flags: u32) -> bool {
    client_info(client).is_some_and(|info| info.flags & u64::from(flags) != 0)
}

/// Whether a connected client counts as local for the server: by a Unix socket, `127.0.0.1` or `::1`.
pub fn is_local(client: u64) -> bool {
    has_any_flag(client, raw::REDISMODULE_CLIENTINFO_FLAG_UNIXSOCKET)
        || matches!(host_of(client).as_deref(), Some("127.0.0.1" | "[::1]"))
}

/// The IP address of a connected client, in brackets if it is IPv6.
pub fn host_of(client: u64) -> Option<String> {
    let bytes = client_info(client)?.addr.into_iter().map(|byte| byte as u8).take_while(|byte| *byte != 0);
    let address: String = bytes.map(char::from).collect();
    Some(if address.contains(':') { format!("[{address}]") } else { address })
}

/// The address of a client that is connected by TCP.
pub fn address_of(client: u64) -> Option<std::net::SocketAddr> {
    format!("{}:{}", host_of(client)?, client_info(client)?.port).parse().ok()
}

/// The database that a connected client has selected.
pub fn database_of(client: u64) -> Option<i32> {
    client_info(client).map(|info| i32::from(info.db))
}

fn client_info(client: u64) -> Option<raw::RedisModuleClientInfo> {
    lock::assert_held();
    let addr = [0; 46];
    let mut info = raw::RedisModuleClientInfo { version: 1, flags: 0, id: 0, addr, port: 0, db: 0 };
    // SAFETY: `info` is of the version that it says, and lives through the call.
    let found = unsafe { api!(RedisModule_GetClientInfoById)((&raw mut info).cast(), client) };
    (found == OK).then_some(info)
}
