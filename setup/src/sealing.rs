//! Encrypts a secret for one machine or token, by HPKE (RFC 9180), so that the cluster can carry it.

use rustls::crypto::aws_lc_rs::hpke::DH_KEM_X25519_HKDF_SHA256_AES_256 as SUITE;
use rustls::crypto::hpke::{EncapsulatedSecret, Hpke, HpkePublicKey};

use crate::Result;

const PURPOSE: &[u8] = b"redis-raft";
const KEY_BYTES: usize = 32;

pub struct KeyPair {
    pub public: Vec<u8>,
    pub private: Vec<u8>,
}

impl KeyPair {
    pub fn generate() -> Result<KeyPair> {
        let (public, private) = SUITE.generate_key_pair().map_err(failed)?;
        Ok(KeyPair { public: public.0, private: private.secret_bytes().into() })
    }

    pub fn to_text(&self) -> String {
        format!("{} {}\n", redisraft_text::hex(&self.public), redisraft_text::hex(&self.private))
    }

    pub fn from_text(text: &str) -> Option<KeyPair> {
        let key = |digits: &str| Some(redisraft_text::from_hex::<KEY_BYTES>(digits.as_bytes())?.into());
        let (public, private) = text.trim().split_once(' ')?;
        Some(KeyPair { public: key(public)?, private: key(private)? })
    }
}

pub fn seal(secret: &[u8], public: &[u8]) -> Result<Vec<u8>> {
    let (opening, sealed) =
        SUITE.seal(PURPOSE, &[], secret, &HpkePublicKey(public.into())).map_err(failed)?;
    Ok([opening.0, sealed].concat())
}

/// `None` if it was sealed for another key, or is damaged.
pub fn open(sealed: &[u8], private: &[u8]) -> Option<Vec<u8>> {
    let (opening, sealed) = sealed.split_at_checked(KEY_BYTES)?;
    SUITE.open(&EncapsulatedSecret(opening.into()), PURPOSE, &[], sealed, &private.to_vec().into()).ok()
}

fn failed(error: rustls::Error) -> String {
    format!("cannot encrypt: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_receiver_opens_a_secret() {
        let (receiver, other) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let sealed = seal(b"secret", &receiver.public).unwrap();
        let saved = KeyPair::from_text(&receiver.to_text()).unwrap();
        assert_eq!(open(&sealed, &saved.private), Some(b"secret".into()));
        assert_eq!((open(&sealed, &other.private), open(&sealed[..9], &saved.private)), (None, None));
    }
}
