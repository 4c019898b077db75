//! The secrets of a real node: in the log's directory, on the links, and for the main thread.

use super::world::RealWorld;
use crate::frames::PublicKey;
use crate::rotation::{KeyShare, Keyring};
use redisraft_consensus::NodeId;
use redisraft_model::bridge::ToMain;
use redisraft_net::{Farewells, PeerIdentity};
use redisraft_storage::limits::Secret;
use redisraft_storage::log::Secrets;
use std::collections::BTreeSet;

impl KeyShare for redisraft_net::KeyShare {
    fn public(&self) -> PublicKey {
        redisraft_net::KeyShare::public(self)
    }

    fn agree(self: Box<Self>, theirs: &PublicKey) -> Option<[u8; 32]> {
        redisraft_net::KeyShare::agree(*self, theirs)
    }
}

impl Keyring for RealWorld {
    fn random(&mut self) -> Secret {
        let mut bytes = Secret::default();
        getrandom::fill(&mut bytes).expect("the system has random numbers: the links needed them at load");
        bytes
    }

    fn key_share(&mut self) -> Option<Box<dyn KeyShare>> {
        redisraft_net::KeyShare::new().map(|share| Box::new(share) as _)
    }

    fn store(&mut self, secrets: Secrets) {
        self.storing = Some(secrets);
        self.log.as_mut().expect("a node has a log").store_secrets(secrets);
    }

    fn take_stored(&mut self) -> Option<Result<(), String>> {
        let result = self.log.as_mut().expect("a node has a log").take_stored_secrets()?;
        let secrets = self.storing.take().expect("the result is that of a write");
        if result.is_ok() {
            let before = self.bridge.identity().expect("a node has an identity");
            let identity = PeerIdentity { secret: secrets.used(), other_secret: secrets.other(), ..before };
            self.bridge.set_identity(Some(identity.clone()));
            self.bridge.tell_main(ToMain::SecretsChanged);
            self.links.change_secrets(identity);
        }
        Some(result.map_err(|error| error.to_string()))
    }

    fn forwards_under_former_secret(&self) -> bool {
        self.links.forwards_under_former_secret()
    }

    fn bid_farewell(&mut self, removed: BTreeSet<NodeId>) {
        let former_secrets = self.log.as_ref().expect("a node has a log").former_secrets().to_vec();
        self.links.set_farewells(Farewells { removed, former_secrets });
    }
}
