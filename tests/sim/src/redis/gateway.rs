//! The server of a gateway: it has no dataset and no stream, and forwards all data commands.

use super::server::Server;

impl Server {
    pub fn become_gateway(&mut self) {
        self.roles.stand_by();
        self.users.is_of_gateway = true;
        self.group = Default::default(); // the leader checks the slots
        // A gateway's subscribers are modelled in `gateways/subscribers.rs`.
        (self.subscriber, self.restoring, self.maxmemory) = (None, None, None);
        (self.expire_at_us, self.ping_at_us) = (u64::MAX, u64::MAX);
    }
}
