//! TLS between nodes, with the certificates of the server's own `tls-*` settings.
//!
//! As among Redis servers, a certificate is valid if an authority of `tls-ca-cert-file` has signed it. Its names are
//! not compared, because nodes move. A peer is identified by its proof of the cluster secret, which is bound to the TLS
//! session ([`Binding`]). So a certificate alone is not enough for a man in the middle.

#[cfg(not(feature = "tls"))]
mod absent;
#[cfg(feature = "tls")]
mod config;
#[cfg(feature = "tls")]
mod key_share;
#[cfg(feature = "tls")]
mod lifetimes;
#[cfg(feature = "tls")]
mod pem;
#[cfg(feature = "tls")]
mod session;
pub mod trust;

use redisraft_model::bridge::Bridge;
use redisraft_model::links::PackedEncryption;
use std::path::PathBuf;

#[cfg(not(feature = "tls"))]
pub use absent::{KeyShare, Session, Tls};
#[cfg(feature = "tls")]
pub use {
    config::{Tls, TlsError},
    key_share::KeyShare,
    lifetimes::{Lifetime, Lifetimes},
    session::Session,
};

/// The first byte of a TLS handshake. No RESP input begins with it.
pub(super) const FIRST_BYTE: u8 = 0x16;

/// The channel binding: a value that only the two ends of a TLS session know (RFC 5705).
pub(super) type Binding = [u8; 32];

/// Whether connecting nodes must present a certificate, as in `tls-auth-clients`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AskCallers {
    #[default]
    Certificate,
    CertificateIfAny,
    Nothing,
}

/// The files and options of the TLS configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// A separate certificate and key for connections that this node opens, if configured.
    pub caller: Option<(PathBuf, PathBuf)>,
    pub authorities_file: Option<PathBuf>,
    pub authorities_directory: Option<PathBuf>,
    pub ask_callers: AskCallers,
    /// Nothing older than TLS 1.3.
    pub newest_only: bool,
}

/// Whether nodes talk TLS.
#[derive(Clone, Debug, Default)]
pub enum Encryption {
    /// There are no certificates.
    #[default]
    None,
    /// TLS is used with peers that ask for it, so that the nodes of a cluster can switch one by one.
    Offered(Tls),
    /// TLS is used with every peer.
    Required(Tls),
}

impl Encryption {
    /// The encryption that the links use now. Waits for the raft thread, and returns `None` if the node is stopping.
    pub fn of(bridge: &Bridge) -> Option<Encryption> {
        bridge.packed_encryption().map(Encryption::unpack)
    }

    pub fn pack(self) -> PackedEncryption {
        PackedEncryption(Box::new(self))
    }

    pub fn unpack(packed: PackedEncryption) -> Encryption {
        *packed.0.downcast().expect("only an `Encryption` is packed")
    }

    pub fn tls(&self) -> Option<&Tls> {
        match self {
            Encryption::None => None,
            Encryption::Offered(tls) | Encryption::Required(tls) => Some(tls),
        }
    }

    /// The TLS configuration, if every peer must use it.
    pub fn required(&self) -> Option<&Tls> {
        match self {
            Encryption::Required(tls) => Some(tls),
            Encryption::None | Encryption::Offered(_) => None,
        }
    }
}
