//! What new machines need besides the backups, so that the gateways and clients of the lost cluster accept them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::Secret;
use crate::certificates::{self, Authority, fingerprint};
use crate::{Result, sealing};

pub struct Trust {
    pub name: String,
    pub authority: Authority,
    pub has_cluster_clients: bool,
}

/// A [`Trust`] as it lies in the store.
pub struct SealedTrust {
    /// Tells a node, which cannot open this, whether it is up to date.
    pub fingerprint: String,
    /// When a node has saved this, in seconds since 1970.
    pub saved: u64,
    sealed: Vec<u8>,
}

impl Trust {
    pub fn seal(&self, public: &[u8], now: u64) -> Result<SealedTrust> {
        let value = json!({
            "name": self.name,
            "certificates": certificates::to_pem(&self.authority.trusted),
            "key": self.authority.key_pem()?,
            "cluster_clients": self.has_cluster_clients,
        });
        let bytes = value.to_string().into_bytes();
        Ok(SealedTrust {
            fingerprint: fingerprint(&bytes),
            saved: now,
            sealed: sealing::seal(&bytes, public)?,
        })
    }
}

impl SealedTrust {
    pub fn open(&self, secret: &Secret) -> Option<Trust> {
        let value: Value = serde_json::from_slice(&secret.open(&self.sealed)?).ok()?;
        let text = |name: &str| value.get(name)?.as_str();
        Some(Trust {
            name: text("name")?.into(),
            authority: Authority::from_pem(text("certificates")?, text("key")?).ok()?,
            has_cluster_clients: value.get("cluster_clients")?.as_bool()?,
        })
    }

    pub fn encode(&self) -> String {
        json!({"fingerprint": self.fingerprint, "saved": self.saved, "sealed": STANDARD.encode(&self.sealed)})
            .to_string()
    }

    pub fn decode(text: &str) -> Option<SealedTrust> {
        let value: Value = serde_json::from_str(text).ok()?;
        Some(SealedTrust {
            fingerprint: value.get("fingerprint")?.as_str()?.into(),
            saved: value.get("saved")?.as_u64()?,
            sealed: STANDARD.decode(value.get("sealed")?.as_str()?).ok()?,
        })
    }
}
