//! Keeps the dates of the certificates in use among the node's findings.

use redisraft_model::bridge::Bridge;
use redisraft_model::status::preflight::{Audience, Certificate, Ineligibility, Part, Preflight, Validity};
use redisraft_net::{Lifetime, Lifetimes, TlsFiles};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::UNIX_EPOCH;

struct Loaded {
    peers: Vec<Lifetimes>,
    clients: Vec<Lifetimes>,
    /// The last warning.
    last_warning: Option<String>,
}

static LOADED: Mutex<Loaded> =
    Mutex::new(Loaded { peers: Vec::new(), clients: Vec::new(), last_warning: None });

fn loaded() -> MutexGuard<'static, Loaded> {
    // A panic cannot leave the value half changed: each change is one assignment.
    LOADED.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn now() -> u64 {
    UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
}

/// Notes the files that were just loaded for `audience`. The server may present the certificate of any of them.
pub fn note<'f>(audience: Audience, files: impl IntoIterator<Item = &'f TlsFiles>) {
    let lifetimes = files.into_iter().map(|files| Lifetimes::read(files, now())).collect();
    match audience {
        Audience::Peers => loaded().peers = lifetimes,
        Audience::Clients => loaded().clients = lifetimes,
    }
}

pub fn has_any_for_clients() -> bool {
    !loaded().clients.is_empty()
}

/// Whether a certificate that these files need is outside its dates.
pub fn are_out_of_date(files: &TlsFiles) -> bool {
    let now = now();
    list(Audience::Peers, &[Lifetimes::read(files, now)], now).iter().any(|it| it.validity(now).is_invalid())
}

/// Publishes the dates, and logs what has changed for the worse or the better.
pub fn review(bridge: &Bridge) {
    let (mut loaded, now) = (loaded(), now());
    let both = [(Audience::Peers, &loaded.peers), (Audience::Clients, &loaded.clients)];
    let listed = both.iter().flat_map(|(audience, all)| list(*audience, all, now));
    let preflight = Preflight { certificates: listed.collect(), ..Preflight::default() };
    let validity = preflight.validity(now);
    bridge.findings.set_certificates(&preflight.certificates);
    bridge.findings.set_ineligibility(Ineligibility::Certificate, validity.is_invalid());
    let line = preflight.weakest_certificate(now).map(|it| it.sentence(now));
    let warning = line.clone().filter(|_| validity != Validity::Valid);
    if std::mem::replace(&mut loaded.last_warning, warning.clone()) != warning {
        match (line, validity) {
            (None, _) => {}
            (Some(line), Validity::Valid) => log::info!("{line}"),
            (Some(line), Validity::Expiring) => log::warn!("{line}"),
            (Some(line), _) => log::error!("{line}. Open connections go on, and new ones fail"),
        }
    }
}

/// The one of each part that needs attention first.
fn list(audience: Audience, lifetimes: &[Lifetimes], now: u64) -> Vec<Certificate> {
    let all = |part: fn(&Lifetimes) -> &[Lifetime]| Vec::from_iter(lifetimes.iter().flat_map(part).copied());
    let running = all(|it| &it.other_authorities).into_iter().filter(|it| it.end >= now).collect();
    let parts = [
        (Part::Own, all(|it| it.own.as_slice())),
        (Part::Client, all(|it| it.client.as_slice())),
        (Part::Chain, all(|it| &it.chain)),
        (Part::Authority, all(|it| &it.authorities)),
        (Part::OtherAuthority, running),
    ];
    let weakest = |(part, all): (Part, Vec<Lifetime>)| {
        let certificates =
            all.iter().map(|&Lifetime { start, end }| Certificate { audience, part, start, end });
        Preflight { certificates: certificates.collect(), ..Preflight::default() }
            .weakest_certificate(now)
            .copied()
    };
    parts.into_iter().filter_map(weakest).collect()
}
