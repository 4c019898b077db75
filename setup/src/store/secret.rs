//! The secret that the operator keeps. No node has it.
//!
//! It is a pair of keys for `sealing.rs`. The nodes get the public key, and a hash of the secret as the password for
//! rclone. So the disk of a removed node does not open the key of a later authority.

use std::io::Read;
use std::path::Path;

use redisraft_text::hex;
use sha2::{Digest, Sha256};

use crate::sealing::{self, KeyPair};
use crate::{Result, files};

const START: &str = "raft-backup-";
const KEY_BYTES: usize = 32;
const VARIABLE: &str = "REDIS_RAFT_SECRET";

pub struct Secret(KeyPair);

/// What the nodes know of the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Encryption {
    pub password: String,
    pub public: Vec<u8>,
}

impl Secret {
    pub fn generate() -> Result<Secret> {
        KeyPair::generate().map(Secret)
    }

    /// The secret in the file `given`, in stdin for `-`, or else in the environment.
    pub fn read(given: Option<&Path>) -> Result<Option<Secret>> {
        let text = match given {
            // The error must not repeat it.
            Some(path) if path.to_string_lossy().starts_with(START) && !path.exists() => {
                return Err(format!(
                    "other users can see arguments: give --secret a file that has the secret, or -, or set {VARIABLE}"
                ));
            }
            Some(path) if path == Path::new("-") => {
                let mut text = String::new();
                let read = std::io::stdin().take(4096).read_to_string(&mut text);
                read.map(|_| text).map_err(|error| format!("cannot read the secret: {error}"))?
            }
            Some(path) => files::read(path)?,
            None => match std::env::var(VARIABLE) {
                Ok(text) => text,
                Err(_) => return Ok(None),
            },
        };
        Secret::parse(&text).map(Some).ok_or_else(|| {
            format!(
                "the secret is mistyped, or not that of `redis-raft backup --to`: {START} and {} hexadecimal digits",
                4 * KEY_BYTES
            )
        })
    }

    fn parse(text: &str) -> Option<Secret> {
        let text: String = text.split_whitespace().collect();
        let bytes = redisraft_text::from_hex::<{ 2 * KEY_BYTES }>(text.strip_prefix(START)?.as_bytes())?;
        let (public, private) = bytes.split_at(KEY_BYTES);
        let secret = Secret(KeyPair { public: public.into(), private: private.into() });
        // With two keys that do not fit, nobody could open the copy.
        secret.open(&sealing::seal(b"trial", public).ok()?).map(|_| secret)
    }

    pub fn to_text(&self) -> String {
        format!("{START}{}{}", hex(&self.0.public), hex(&self.0.private))
    }

    pub fn encryption(&self) -> Encryption {
        Encryption { password: hex(&Sha256::digest(self.to_text())), public: self.0.public.clone() }
    }

    pub fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        sealing::open(sealed, &self.0.private)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_may_be_wrapped_but_not_mistyped() {
        let text = Secret::generate().unwrap().to_text();
        let wrapped = format!(" {}\r\n{}\n", &text[..70], &text[70..]);
        assert_eq!(Secret::parse(&wrapped).map(|it| it.to_text()), Some(text.clone()));
        for at in [20, 100] {
            let other = if &text[at..=at] == "0" { "1" } else { "0" };
            assert!(Secret::parse(&[&text[..at], other, &text[at + 1..]].concat()).is_none());
        }
    }
}
