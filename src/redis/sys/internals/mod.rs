//! Everything that the module uses of the server outside the module API. `tests/tidy.rs` checks that the list of
//! symbols is complete, and `scripts/checks/internals.py` compares what the table names between two source trees.
//!
//! Checked against the sources of Redis 7.0, 7.2, 7.4, 8.0 and 8.6 to 8.12, and of Valkey 8.0 to 9.2.
//!
//! | file | symbols | layouts |
//! |---|---|---|
//! | `symbols.rs` | `lookupClientByID`, `protectClient`, `unprotectClient`, `prepareClientToWrite`, `authRequired`, `unblockClientOnError`, `rdbSave`, `getDecodedObject`, `discardTransaction`, `initClientMultiState`, `watchForKey`, `selectDb`, `trackingInvalidateKeysOnFlush` | |
//! | `marks.rs` | `enterExecutionUnit`, `exitExecutionUnit`, `postExecutionUnitOperations`, `propagatePendingCommands`, `replicationFeedReplicas`, `replicationFeedSlaves` | |
//! | `placeholder.rs` | `addReplyDeferredLen`, `setDeferredReply`, `addReplyProto`, `dupClientReplyValue` | `listNode`, `clientReplyBlock` |
//! | `io_jobs.rs` | of Valkey 9: `resetClientIOState`, `waitForClientIO`, `postWriteToClient`, `_writeToClient`, `createClient`, `freeClient` | the states of a client's jobs, and the length of its last write |
//! | `thread_reads.rs` | of Valkey 9: `freePrefetchCommandsBatch`; of Redis 7: `loadServerConfigFromString` | |
//! | `unparsed_input.rs` | of Valkey 9: `inMainThread`, `canParseCommand`, `queueClientForReprocessing` | |
//! | `tracking.rs` | `TrackingTable`, `TrackingTableTotalItems`, `raxNew`, `raxTryInsert`, `sendTrackingMessage` | the table of tracked keys |
//! | `sender.rs` | `server` | `RedisModuleCommandFilterCtx`; the current client in `server`, and a client's id |
//! | `error_count.rs` | `server` | the count of error replies in `server` |
//! | `paused_expiry.rs` | `isPausedActions`, `pauseActions` | the bits of a pause |
//! | `notifications/` | `server`; on Valkey `commitDeferredReplyBuffer` | the flags of `notify-keyspace-events` in `server`; on Valkey the client of a `RedisModuleCtx`, and its database |
//! | `hello.rs` | | the master's host, its port and `repl-timeout` in `server` |
//! | `procedures.rs` | `lookupCommandByCString` | the function and the handler in `redisCommand` |
//! | `client_flags.rs` | `protectClient` | the flags of a client |
//! | `idle_time.rs` | | the time of a client's last interaction |
//! | `command_flags.rs` | `lookupCommandByCString` | the flags in `redisCommand` |
//! | `digest.rs` | `xorObjectDigest` | `RedisModuleKey` |
//! | `values.rs` | `dictFind`, `dbFind`, `dictGetVal`, `objectComputeSize`, `kvobjComputeSize`, `setTypeIsMember`, `blessIsNoEvict`, `hashTypeGetValue`, `hashTypeGetFromListpack`, `hashTypeGetFromHashTable`, `hashTypeGetMinExpire`, `setTypeGetMinExpire`, `hashTypeHasVolatileFields` | `RedisModuleKey`, `RedisModuleScanCursor`, the first word of a `redisObject`, the headers of `sds`, such as `sdshdr8`, the count of hits in `server`; on Redis 7.0 and 7.2 the table of a database, and its entries |
//! | `module_memory.rs` | `moduleGetMemUsage` | `RedisModuleKey` |
//! | `../output/layout.rs` | `connectionTypeTcp`, `connectionTypeUnix`, `CT_Socket`, `connTcpSocketIsClosing`, `waitForClientIO`, `pauseIOThread`, `resumeIOThread`, `readQueryFromClient`, `sendReplyToClient`, `clientHasPendingReplies`, `getClientOutputBufferMemoryUsage`, `writeToClient`, `putClientInPendingWriteQueue`, `freeClientAsync`, `ProcessingEventsWhileBlocked` | `client`, `connection`, `ConnectionType`, the replication offset in `server` |
//! | `../output/reserved_connections.rs` | `createClient`, `clientAcceptHandler` | a client's id |
//! | `../output/tls.rs` | of OpenSSL: `SSL_get_fd`, `SSL_get_wbio`, `SSL_set0_wbio`, `BIO_new`, `BIO_method_type`, `BIO_meth_new`, `BIO_meth_set_write`, `BIO_meth_set_ctrl`, `BIO_set_init`, `BIO_set_data`, `BIO_get_data`, `BIO_set_flags`, `BIO_clear_flags` | `tls_connection` |
//! | `../process/crash.rs` | `zmalloc_set_oom_handler`, `redisOutOfMemoryHandler`, `serverOutOfMemoryHandler` | |
//!
//! These pointers into the server are kept beyond one callback. Clients and users are otherwise kept by id or name.
//!
//! | pointer | is valid because |
//! |---|---|
//! | the stand-in of a `Placeholder`, and its node | its client is looked up first, and the server frees only nodes that it has written: `placeholder.rs` |
//! | the last sender of a command | it is forgotten when a client disconnects: `sender.rs` |
//! | the handle of a blocked client | the server frees it only after the module has unblocked it: `../api/blocked.rs` |
//! | the promise of another module's command | the module never aborts it, and the server calls back once |
//! | the module's own strings, users and lasting context | the module owns them, or has a reference |
//! | functions, variables and tables of connections | they are static |

pub mod client_flags;
pub mod command_flags;
pub mod digest;
pub mod error_count;
pub mod hello;
pub mod idle_time;
pub mod interception;
pub mod io_jobs;
pub mod marks;
pub mod module_memory;
pub mod notifications;
pub mod paused_expiry;
pub mod placeholder;
pub mod procedures;
pub mod sender;
pub mod symbols;
pub mod thread_reads;
pub mod tracking;
pub mod unparsed_input;
pub mod values;

use std::ffi::{CStr, c_void};

/// The address of a function or variable in the running program.
pub(super) fn symbol(name: &CStr) -> Result<*mut c_void, String> {
    // SAFETY: a lookup by a C string among the symbols of the running program.
    let found = unsafe { libc::dlsym(libc::RTLD_DEFAULT, name.as_ptr()) };
    match found.is_null() {
        true => Err(format!(
            "this server does not export {name:?}, which raft needs to hold replies, to make snapshots and to begin transactions: use a build of Redis or Valkey \
             that is not stripped of its dynamic symbols"
        )),
        false => Ok(found),
    }
}

/// # Safety
/// `F` is the type of the function that the server exports under this name.
pub(super) unsafe fn function<F: Copy>(name: &CStr) -> Result<F, String> {
    symbol(name).map(|found| std::mem::transmute_copy(&found))
}
