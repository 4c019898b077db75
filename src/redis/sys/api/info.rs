//! What the module learns from the server's `INFO`.

use super::Ctx;
use redis_module::raw::RedisModuleServerInfoData;
use redisraft_model::server::capabilities::Capabilities;
use redisraft_model::server::version::Server;
use redisraft_resp::{DatabaseInfo, info_databases, info_field};
use std::ffi::{CStr, CString};

/// One section, read without a command: the server's statistics and monitors do not see it.
pub struct Section<'c>(&'c Ctx, *mut RedisModuleServerInfoData);

impl<'c> Section<'c> {
    pub fn of(ctx: &'c Ctx, name: &CStr) -> Section<'c> {
        // SAFETY: the context is live, and the server copies the name.
        Section(ctx, unsafe { api!(RedisModule_GetServerInfo)(ctx.pointer(), name.as_ptr()) })
    }

    pub fn field<T: std::str::FromStr>(&self, name: &CStr) -> Option<T> {
        // SAFETY: the value is null or a C string, which lives as long as the section.
        let value = unsafe {
            let value = api!(RedisModule_ServerInfoGetFieldC)(self.1, name.as_ptr());
            (!value.is_null()).then(|| CStr::from_ptr(value))
        };
        value?.to_str().ok()?.parse().ok()
    }

    /// Whether any hash field in this database has a time to live.
    pub fn has_field_expiry(ctx: &Ctx, database: i32) -> bool {
        let name = CString::new(format!("db{database}")).expect("a number has no zero byte");
        let line: Option<String> = Section::of(ctx, c"keyspace").field(&name);
        line.is_none_or(|line| lists_field_expiry(&format!("db{database}:{line}")))
    }
}

impl Drop for Section<'_> {
    fn drop(&mut self) {
        // SAFETY: the section was made with this context, and is freed once.
        unsafe { api!(RedisModule_FreeServerInfo)(self.0.pointer(), self.1) }
    }
}

fn section(ctx: &Ctx, name: &str) -> Result<String, String> {
    ctx.call(&["INFO", name]).map(|reply| reply.text())
}

/// One field of a section.
pub fn field<T: std::str::FromStr>(ctx: &Ctx, name: &str, field: &str) -> Option<T> {
    info_field(&section(ctx, name).ok()?, field)?.trim().parse().ok()
}

pub fn release(ctx: &Ctx) -> Option<Server> {
    Server::from_info(&section(ctx, "server").ok()?)
}

/// Whether the server is starting up. It then has no client, not even one that sends `MODULE LOAD`.
pub fn is_starting(ctx: &Ctx) -> bool {
    field(ctx, "clients", "connected_clients") == Some(0u64)
}

/// Id and offset of the server's replication stream.
pub fn replication_position(ctx: &Ctx) -> Result<(String, u64), String> {
    let info = section(ctx, "replication")?;
    let field = |name: &str| info_field(&info, name).map(str::trim);
    let replid = field("master_replid").ok_or("INFO replication has no master_replid")?;
    let offset = field("master_repl_offset").and_then(|text| text.parse().ok());
    Ok((replid.to_string(), offset.ok_or("INFO replication has no master_repl_offset")?))
}

/// Whether any hash field has a time to live.
pub fn has_field_expiry(ctx: &Ctx) -> bool {
    lists_field_expiry(&section(ctx, "keyspace").unwrap_or_default())
}

fn lists_field_expiry(keyspace: &str) -> bool {
    let has_some = |it: DatabaseInfo| it.count("subexpiry") > 0 || it.count("keys_with_volatile_items") > 0;
    info_databases(keyspace).any(has_some)
}

pub fn capabilities(ctx: &Ctx) -> Capabilities {
    Capabilities::of(|words| Some(ctx.call(words).ok()?.to_reply()))
}
