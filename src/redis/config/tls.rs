//! Configures TLS for the links between nodes from the server's own `tls-*` settings.

use crate::redis::config::{certificates, module_settings};
use crate::redis::sys::api::{Ctx, Str};
use redisraft_config::replication_tls;
use redisraft_model::bridge::findings::RestartRisk;
use redisraft_model::bridge::{Bridge, ToLinks};
use redisraft_model::settings::Settings;
use redisraft_model::status::preflight::Audience;
use redisraft_net::{AskCallers, Encryption, Tls, TlsFiles};
use std::collections::BTreeSet;
use std::ffi::CStr;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The files that the links use, and their stamps when they were read.
#[derive(Clone, PartialEq)]
struct InUse {
    files: TlsFiles,
    is_required: bool,
    stamps: Vec<Stamp>,
}

/// What the links have made of the files.
#[derive(Clone)]
struct Loaded {
    from: InUse,
    /// `false` if the links cannot use files that the server takes, such as a key with a password.
    is_usable: bool,
    /// These or earlier files have passed this node's own checks. With authorities that differ among the nodes, none do.
    was_sound: bool,
    /// Why these files do not pass them, although earlier ones did.
    new_caveat: Option<String>,
}

/// A file's inode number, length, and modification time in seconds and nanoseconds.
type Stamp = (u64, u64, i64, i64);

static LOADED: Mutex<Option<Loaded>> = Mutex::new(None);

fn loaded() -> MutexGuard<'static, Option<Loaded>> {
    // A panic cannot leave the value half changed: each change is one assignment.
    LOADED.lock().unwrap_or_else(PoisonError::into_inner)
}

impl InUse {
    /// Reads the current stamps of `files`.
    fn look(files: TlsFiles, is_required: bool) -> InUse {
        let caller = files.caller.iter().flat_map(|(certificate, key)| [certificate, key]);
        let named = [&files.certificate, &files.key].into_iter().chain(caller).chain(&files.authorities_file);
        let listed = files.authorities_directory.iter().flat_map(std::fs::read_dir).flatten().flatten();
        let listed: BTreeSet<PathBuf> = listed.map(|entry| entry.path()).collect();
        let stamp = |path: &PathBuf| {
            let about = std::fs::metadata(path);
            about.map_or((0, 0, 0, 0), |about| (about.ino(), about.len(), about.mtime(), about.mtime_nsec()))
        };
        let stamps = named.chain(&listed).map(stamp).collect();
        InUse { files, is_required, stamps }
    }

    /// Makes these files the loaded ones, and returns the links' encryption.
    fn adopt(self, tls: Option<Tls>, loaded: &mut Option<Loaded>) -> Encryption {
        let caveat = tls.as_ref().and_then(|tls| tls.caveat.clone()).filter(|_| self.is_required);
        caveat.iter().for_each(|caveat| log::warn!("{CAVEAT}: {caveat}"));
        let was_sound =
            caveat.is_none() && self.is_required || loaded.as_ref().is_some_and(|it| it.was_sound);
        // A wrong date is reported as such, and may pass by itself.
        let new_caveat = caveat.filter(|_| was_sound && !certificates::are_out_of_date(&self.files));
        certificates::note(Audience::Peers, self.is_required.then_some(&self.files));
        let (is_required, is_usable) = (self.is_required, tls.is_some());
        *loaded = Some(Loaded { from: self, is_usable, was_sound, new_caveat });
        tls.map_or(Encryption::None, if is_required { Encryption::Required } else { Encryption::Offered })
    }
}

const CAVEAT: &str = "other nodes may refuse this node's certificate";

/// Whether the user has set `tls-replication yes`. The server forgets that, because the module turns it off for the feed.
static WANTS_REPLICATION_TLS: AtomicBool = AtomicBool::new(false);
pub const REPLICATION: &str = replication_tls::SETTINGS[0];

fn is_on(ctx: &Ctx, setting: &str) -> bool {
    ctx.config_get(setting).is_ok_and(|value| value == "yes")
}

/// To be called at the load, and when a client has set `tls-replication`.
pub fn note_replication_setting(ctx: &Ctx) {
    WANTS_REPLICATION_TLS.store(is_on(ctx, REPLICATION), Ordering::Relaxed);
}

/// The reason to refuse this command, if it asks for encrypted replication while the links are not encrypted. In a
/// transaction it is always refused, because an earlier command may turn the encryption off.
pub fn refusal_of_command(command: &[&Str], is_queued: bool) -> Option<String> {
    let setting = replication_tls::turned_on_by(&Vec::from_iter(command.iter().map(|word| word.bytes())))?;
    (is_queued || !module_settings::current().tls_enabled).then(|| replication_tls::refusal(setting))
}

/// Builds the links' encryption from the server's settings. Fails if `raft.tls-enabled` is set and they are not usable,
/// or if it is not set and they ask for encrypted replication.
pub fn encryption(ctx: &Ctx, settings: &Settings) -> Result<Encryption, String> {
    let is_wanted = |name: &&str| {
        is_on(ctx, name) || *name == REPLICATION && WANTS_REPLICATION_TLS.load(Ordering::Relaxed)
    };
    if !settings.tls_enabled
        && let Some(setting) = replication_tls::SETTINGS.into_iter().find(is_wanted)
    {
        return Err(replication_tls::refusal(setting));
    }
    let Some(files) = files(ctx) else {
        return match settings.tls_enabled {
            true => Err("raft.tls-enabled is yes, but the server has no tls-cert-file".into()),
            false => {
                *loaded() = None;
                certificates::note(Audience::Peers, None);
                Ok(Encryption::None)
            }
        };
    };
    let now = InUse::look(files, settings.tls_enabled);
    let tls = match Tls::load(&now.files) {
        Ok(tls) => Some(tls),
        Err(reason) if settings.tls_enabled => return Err(format!("raft.tls-enabled is yes, but {reason}")),
        Err(reason) => {
            log::info!("no TLS between nodes, even with peers that request it: {reason}");
            None
        }
    };
    Ok(now.adopt(tls, &mut loaded()))
}

/// The server's certificates, for a connection of the module's own to another server.
pub fn for_clients(ctx: &Ctx) -> Result<Tls, String> {
    Tls::load(&files(ctx).ok_or("the server has no tls-cert-file")?).map_err(|error| error.to_string())
}

/// Passes changed certificate files to the links.
#[derive(Default)]
pub struct Renewal {
    /// The files at the last look.
    seen: Option<InUse>,
}

impl Renewal {
    /// To be called every few seconds. Blocks on the disk.
    pub fn look(&mut self, bridge: &Bridge) {
        let restart_risk = self.renew(bridge);
        if let Some(restart_risk) = restart_risk {
            bridge.findings.set_restart_risk(RestartRisk::TlsFiles, restart_risk);
        }
        certificates::review(bridge);
    }

    /// Returns the restart risk that the files pose, if any, or `None` if it is too early to tell.
    fn renew(&mut self, bridge: &Bridge) -> Option<Option<String>> {
        let Some(Loaded { from: used, is_usable, new_caveat, .. }) = loaded().clone() else {
            return Some(None);
        };
        let now = InUse::look(used.files.clone(), used.is_required);
        // Wait until the files are stable, because a certificate and its key are replaced one after the other.
        let rests = self.seen.replace(now.clone()).is_some_and(|seen| seen == now);
        if now == used {
            return Some(new_caveat.map(|caveat| format!("{CAVEAT}: {caveat}")));
        }
        match rests.then(|| Tls::load(&now.files))? {
            Ok(tls) => {
                let mut loaded = loaded();
                // If not, a setting has changed meanwhile and the files have already been reloaded.
                if loaded.as_ref().is_some_and(|loaded| loaded.from == used) {
                    log::info!("links between nodes use the new certificates from now on");
                    bridge.tell_raft(ToLinks::Encrypt(now.adopt(Some(tls), &mut loaded).pack()));
                }
                None
            }
            Err(reason) => Some(is_usable.then(|| {
                format!(
                    "the new certificates cannot be used, links between nodes keep the old ones, and a restart may fail: \
                     {reason}"
                )
            })),
        }
    }
}

/// Notes the certificates that the server has just loaded for its clients.
pub fn note_for_clients(ctx: &Ctx) {
    let first = files(ctx).filter(|_| has_port(ctx));
    // Valkey since 9.2 may have a second certificate, with another kind of key.
    let path = ctx.config_get("tls-alt-cert-file").ok().filter(|path| !path.is_empty());
    let second = first.clone().zip(path).map(|(first, path)| TlsFiles { certificate: path.into(), ..first });
    certificates::note(Audience::Clients, first.iter().chain(&second));
}

fn has_port(ctx: &Ctx) -> bool {
    ctx.config_get("tls-port").is_ok_and(|port| port != "0")
}

/// Reloads the certificates for new links after the `tls-*` settings among `names` were set, even to the same value, as
/// operators do after replacing the files.
pub fn reload(ctx: &Ctx, bridge: &Bridge, names: &[&CStr]) {
    // Only the settings that name files make the server read them whether or not the value has changed.
    let names_files = |name: &&CStr| {
        let name = name.to_bytes();
        name.starts_with(b"tls-") && (name.ends_with(b"-file") || name.ends_with(b"-dir"))
    };
    if names.iter().any(names_files) || has_port(ctx) != certificates::has_any_for_clients() {
        note_for_clients(ctx);
    }
    match encryption(ctx, &module_settings::current()) {
        Ok(encryption) => bridge.tell_raft(ToLinks::Encrypt(encryption.pack())),
        Err(reason) => log::error!("links between nodes keep the certificates that they had: {reason}"),
    }
    certificates::review(bridge);
}

/// The server's TLS files. Returns `None` if it has no certificate, or was built without TLS.
pub fn files(ctx: &Ctx) -> Option<TlsFiles> {
    let text = |name: &str| ctx.config_get(name).ok().filter(|text| !text.is_empty());
    let caller = text("tls-client-cert-file").zip(text("tls-client-key-file"));
    Some(TlsFiles {
        certificate: text("tls-cert-file")?.into(),
        key: text("tls-key-file")?.into(),
        caller: caller.map(|(certificate, key)| (certificate.into(), key.into())),
        authorities_file: text("tls-ca-cert-file").map(Into::into),
        authorities_directory: text("tls-ca-cert-dir").map(Into::into),
        ask_callers: match text("tls-auth-clients").as_deref() {
            Some("no") => AskCallers::Nothing,
            Some("optional") => AskCallers::CertificateIfAny,
            _ => AskCallers::Certificate,
        },
        newest_only: text("tls-protocols")
            .is_some_and(|versions| !versions.to_ascii_lowercase().contains("tlsv1.2")),
    })
}
