//! An X25519 key exchange outside of any TLS session, for `redisraft_node::rotation`.

use rustls::crypto::ActiveKeyExchange;
use rustls::crypto::aws_lc_rs::kx_group::X25519;

/// One half of an exchange. It is used once.
pub struct KeyShare(Box<dyn ActiveKeyExchange>);

impl KeyShare {
    /// Returns `None` if the system gives no random numbers.
    pub fn new() -> Option<KeyShare> {
        X25519.start().ok().map(KeyShare)
    }

    pub fn public(&self) -> [u8; 32] {
        self.0.pub_key().try_into().expect("the length of a key of X25519")
    }

    /// The value that only the two sides know, or `None` if `theirs` is not a valid key.
    pub fn agree(self, theirs: &[u8; 32]) -> Option<[u8; 32]> {
        self.0.complete(theirs).ok()?.secret_bytes().try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_shares_agree_and_a_third_does_not() {
        let [one, two, third] = [(); 3].map(|()| KeyShare::new().unwrap());
        let (of_one, of_two) = (one.public(), two.public());
        let agreed = one.agree(&of_two).unwrap();
        assert_eq!(two.agree(&of_one), Some(agreed));
        assert_ne!(third.agree(&of_one), Some(agreed));
        assert_eq!(KeyShare::new().unwrap().agree(&[0; 32]), None);
    }
}
