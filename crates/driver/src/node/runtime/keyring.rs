//! The secrets of a real node: in the log's directory, on the links, and for the main thread.

use super::world::RealWorld;
use crate::limits::Secret;
use crate::link::{self, PeerIdentity};
use crate::log::Secrets;
use crate::model::bridge::ToMain;
use crate::node::frames::PublicKey;
use crate::node::rotation::{KeyShare, Keyring};

impl KeyShare for link::KeyShare {
    fn public(&self) -> PublicKey {
        link::KeyShare::public(self)
    }

    fn agree(self: Box<Self>, theirs: &PublicKey) -> Option<[u8; 32]> {
        link::KeyShare::agree(*self, theirs)
    }
}

impl Keyring for RealWorld {
    fn random(&mut self) -> Secret {
        let mut bytes = Secret::default();
        getrandom::fill(&mut bytes).expect("the system has random numbers: the links needed them at load");
        bytes
    }

    fn key_share(&mut self) -> Option<Box<dyn KeyShare>> {
        link::KeyShare::new().map(|share| Box::new(share) as _)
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
}
