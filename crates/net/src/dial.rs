//! The outgoing links to all peers.

use crate::handshake::{Incarnation, PeerIdentity};
use crate::limits::MAX_PEER_QUEUE_BYTES;
use crate::peer::{DialContext, Peer};
use crate::reactor::{Reactor, Readiness};
use crate::resolve::Resolver;
use crate::{Event, OutFrame};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The state of the connections to and from one peer, for INFO.
#[derive(Clone, Debug, Default)]
pub struct PeerStats {
    /// The dialled link takes frames.
    pub connected: bool,
    /// The protocol version of the last established link; 0 before the first.
    pub version: u32,
    /// The process that last answered at the present address; `None` before the first.
    pub incarnation: Option<Incarnation>,
    /// When something last came in on the link accepted from it.
    pub last_heard: Option<Instant>,
    pub connects_ok: u64,
    pub connect_errors: u64,
    /// Attempts that the peer refused or answered with invalid data. They count in `connect_errors` too, unless the
    /// link was up.
    pub rejected: u64,
    /// Frames not queued because the queue was full or the frame too long.
    pub frames_dropped: u64,
    /// Bytes queued and not yet accepted by the kernel.
    pub queued_bytes: usize,
    /// The error of the latest attempt, if that failed.
    pub last_error: Option<String>,
}

pub(super) struct Dialler {
    peers: BTreeMap<u64, Peer>,
    /// No peer is dialled until this is set.
    identity: Option<PeerIdentity>,
    pub incarnation: Incarnation,
    resolver: Resolver,
    pub connect_timeout: Duration,
    pub reconnect_interval: Duration,
    jitter: u64,
}

impl Dialler {
    /// The address at which the peer was last reached, if its name is `host`.
    pub fn last_ip(&self, peer: u64, host: &str) -> Option<std::net::IpAddr> {
        let has_name = |peer: &&Peer| peer.address.rsplit_once(':').is_some_and(|(name, _)| name == host);
        Some(self.peers.get(&peer).filter(has_name)?.last_good?.ip())
    }

    pub fn new(
        incarnation: Incarnation,
        resolver: Resolver,
        connect_timeout: Duration,
        reconnect_interval: Duration,
        jitter: u64,
    ) -> Dialler {
        Dialler {
            peers: BTreeMap::new(),
            identity: None,
            incarnation,
            resolver,
            connect_timeout,
            reconnect_interval,
            jitter,
        }
    }

    pub fn set_identity(&mut self, identity: PeerIdentity, reactor: &mut Reactor, now: Instant) {
        self.identity = Some(identity);
        let peers: Vec<_> = self.peers.iter().map(|(&id, peer)| (id, peer.address.clone())).collect();
        // Handshakes under another identity are not valid for this one.
        self.set_peers(&[], reactor, now);
        self.set_peers(&peers, reactor, now);
    }

    /// Keeps all links. A peer closes its end when it stops accepting a secret.
    pub fn change_secrets(&mut self, identity: PeerIdentity) {
        self.identity = Some(identity);
    }

    /// Replaces all connections, so that they use the new settings.
    pub fn begin_anew(&mut self, reactor: &mut Reactor, now: Instant) {
        self.each_peer(reactor, now, Peer::begin_anew);
    }

    /// Stops dialling all peers.
    pub fn forget_identity(&mut self, reactor: &mut Reactor, now: Instant) {
        self.set_peers(&[], reactor, now);
        self.identity = None;
    }

    /// Dials new peers, and anew those whose address changed; drops those that are not in `wanted`.
    pub fn set_peers(&mut self, wanted: &[(u64, String)], reactor: &mut Reactor, now: Instant) {
        let kept = |id: u64, address: &str| wanted.iter().any(|(w, a)| *w == id && a == address);
        let dropped: Vec<u64> =
            self.peers.iter().filter(|&(&id, peer)| !kept(id, &peer.address)).map(|(&id, _)| id).collect();
        for id in dropped {
            let peer = self.peers.remove(&id).expect("listed above");
            if peer.is_up() && wanted.iter().any(|(wanted_id, _)| *wanted_id == id) {
                reactor.events.push(Event::PeerDown { id, refused: false });
            }
            peer.close(reactor);
        }
        for (id, address) in wanted {
            if !self.peers.contains_key(id) {
                self.peers.insert(*id, Peer::new(*id, address.clone(), self.reconnect_interval));
                self.with_peer(*id, reactor, now, Peer::dial);
            }
        }
    }

    /// Called when `id` has just dialled us.
    pub fn nudge(&mut self, id: u64, reactor: &mut Reactor, now: Instant) {
        self.with_peer(id, reactor, now, Peer::nudge);
    }

    /// Called when the accepted link from `id` has ended.
    pub fn heard_the_last(&mut self, id: u64, reactor: &mut Reactor, now: Instant) {
        self.with_peer(id, reactor, now, Peer::heard_the_last);
    }

    pub fn serve(&mut self, readiness: Readiness, reactor: &mut Reactor, now: Instant) {
        let owner = self.peers.iter().find(|(_, peer)| peer.owns(readiness.token)).map(|(&id, _)| id);
        if let Some(id) = owner {
            self.with_peer(id, reactor, now, |peer, context| peer.serve(readiness, context));
        }
    }

    /// Takes the resolver's answers and acts on deadlines.
    pub fn expire(&mut self, reactor: &mut Reactor, now: Instant) {
        while let Some(resolved) = self.resolver.next() {
            self.each_peer(reactor, now, |peer, context| {
                peer.resolved(resolved.request, &resolved.result, context);
            });
        }
        self.each_peer(reactor, now, Peer::expire);
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.peers.values().filter_map(Peer::deadline).min()
    }

    pub fn send(&mut self, to: u64, frame: OutFrame) -> bool {
        let Some(peer) = self.peers.get_mut(&to) else { return false };
        let fits = frame.fits();
        let Some(socket) = peer.link() else { return false };
        let queued = socket.output.len();
        if !fits || (queued > 0 && queued.saturating_add(frame.wire_bytes()) > MAX_PEER_QUEUE_BYTES) {
            peer.stats.frames_dropped += 1;
            return false;
        }
        frame.queue(&mut socket.output);
        true
    }

    pub fn flush(&mut self, reactor: &mut Reactor, now: Instant) {
        self.each_peer(reactor, now, Peer::flush);
    }

    pub fn refuse_release(&mut self, id: u64, reactor: &mut Reactor, now: Instant) {
        self.with_peer(id, reactor, now, Peer::refuse_release);
    }

    /// The protocol version spoken with `id`, or 0 if its link was never up.
    pub fn version(&self, id: u64) -> u32 {
        self.peers.get(&id).map_or(0, |peer| peer.stats.version)
    }

    pub fn incarnation_at(&self, id: u64) -> Option<Incarnation> {
        self.peers.get(&id)?.stats.incarnation
    }

    pub fn stats(&self, id: u64) -> Option<PeerStats> {
        let peer = self.peers.get(&id)?;
        Some(PeerStats { connected: peer.is_up(), queued_bytes: peer.queued_bytes(), ..peer.stats.clone() })
    }

    fn each_peer(
        &mut self,
        reactor: &mut Reactor,
        now: Instant,
        mut act: impl FnMut(&mut Peer, &mut DialContext),
    ) {
        if let Some((peers, mut context)) = self.split(reactor, now) {
            peers.values_mut().for_each(|peer| act(peer, &mut context));
        }
    }

    fn with_peer(
        &mut self,
        id: u64,
        reactor: &mut Reactor,
        now: Instant,
        act: impl FnOnce(&mut Peer, &mut DialContext),
    ) {
        if let Some((peers, mut context)) = self.split(reactor, now)
            && let Some(peer) = peers.get_mut(&id)
        {
            act(peer, &mut context);
        }
    }

    /// Borrows the peers and their context separately. Returns `None` without an identity.
    fn split<'a>(
        &'a mut self,
        reactor: &'a mut Reactor,
        now: Instant,
    ) -> Option<(&'a mut BTreeMap<u64, Peer>, DialContext<'a>)> {
        let context = DialContext {
            reactor,
            resolver: &mut self.resolver,
            identity: self.identity.as_ref()?,
            incarnation: self.incarnation,
            connect_timeout: self.connect_timeout,
            reconnect_interval: self.reconnect_interval,
            jitter: &mut self.jitter,
            now,
        };
        Some((&mut self.peers, context))
    }
}
