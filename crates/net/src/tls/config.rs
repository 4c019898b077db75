//! Reads the certificates and keys, and builds the configurations of both sides.

use super::pem::{self, Certificate};
use super::trust::{CLIENT_AUTH, SERVER_AUTH};
use super::{AskCallers, TlsFiles};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier};
use rustls::pki_types::pem::Error as PemError;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme,
    SupportedProtocolVersion,
};
use std::ffi::OsStr;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why TLS could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{setting} {path}: {source}")]
    Unreadable { setting: &'static str, path: PathBuf, source: PemError },
    #[error("{setting} {path}: {expected} is not in it")]
    Missing { setting: &'static str, path: PathBuf, expected: &'static str },
    #[error("tls-ca-cert-dir {path}: {source}")]
    Directory { path: PathBuf, source: io::Error },
    #[error(
        "neither tls-ca-cert-file nor tls-ca-cert-dir names an authority that signs the nodes' certificates"
    )]
    NoAuthority,
    #[error(
        "the trust settings of each authority rule out serverAuth or clientAuth, and a node is server and client"
    )]
    Distrusted,
    #[error("{path}: {source}")]
    Unusable { path: PathBuf, source: rustls::Error },
    #[error("the authorities cannot be used: {0}")]
    Authorities(String),
}

/// Certificates and authorities, read once. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Tls {
    pub(super) caller: Arc<ClientConfig>,
    pub(super) called: Arc<ServerConfig>,
    /// Why other nodes would refuse this one, if their authorities are the same and their clocks as well.
    pub caveat: Option<String>,
}

const CERTIFICATE: &str = "tls-cert-file";
const KEY: &str = "tls-key-file";
const CALLER_CERTIFICATE: &str = "tls-client-cert-file";
const CALLER_KEY: &str = "tls-client-key-file";

impl Tls {
    /// Reads the files. Errors name the setting and the file.
    pub fn load(files: &TlsFiles) -> Result<Tls, TlsError> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let authorities = Arc::new(authorities(files)?);
        let failed = |error: VerifierBuilderError| TlsError::Authorities(error.to_string());
        let verifier = WebPkiServerVerifier::builder_with_provider(authorities.clone(), provider.clone());
        let check_called = Arc::new(AnyName(verifier.build().map_err(failed)?));
        // A dialler has one certificate, so it needs no list of authorities to choose by.
        let verifier = WebPkiClientVerifier::builder_with_provider(authorities, provider.clone())
            .clear_root_hint_subjects();
        let check_caller = verifier.clone().build().map_err(failed)?;

        let (called_path, called) = (&files.certificate, chain(CERTIFICATE, &files.certificate)?);
        let called_key = private_key(KEY, &files.key)?;
        let (caller_path, caller, caller_key) = match &files.caller {
            Some((path, key)) => (path, chain(CALLER_CERTIFICATE, path)?, private_key(CALLER_KEY, key)?),
            None => (called_path, called.clone(), called_key.clone_key()),
        };
        let (name, now) = (ServerName::from(IpAddr::from(Ipv4Addr::LOCALHOST)), UnixTime::now());
        let of_called = check_called.verify_server_cert(&called[0], &called[1..], &name, &[], now).err();
        let of_caller = check_caller.verify_client_cert(&caller[0], &caller[1..], now).err();
        let caveat = of_called
            .map(|error| format!("{}, as a server certificate: {error}", called_path.display()))
            .or_else(|| {
                of_caller.map(|error| format!("{}, as a client certificate: {error}", caller_path.display()))
            });

        let versions: &[&SupportedProtocolVersion] = match files.newest_only {
            true => &[&rustls::version::TLS13],
            false => rustls::ALL_VERSIONS,
        };
        let unusable = |path: &Path| {
            let path = path.to_path_buf();
            move |source| TlsError::Unusable { path, source }
        };
        let mut caller = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(versions)
            .map_err(unusable(caller_path))?
            .dangerous()
            .with_custom_certificate_verifier(check_called)
            .with_client_auth_cert(caller, caller_key)
            .map_err(unusable(caller_path))?;
        let mut called = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(unusable(called_path))?
            .with_client_cert_verifier(match files.ask_callers {
                AskCallers::Certificate => check_caller,
                AskCallers::CertificateIfAny => verifier.allow_unauthenticated().build().map_err(failed)?,
                AskCallers::Nothing => WebPkiClientVerifier::no_client_auth(),
            })
            .with_single_cert(called, called_key)
            .map_err(unusable(called_path))?;
        // The channel binding is unique only with the extended master secret (RFC 7627).
        (caller.require_ems, called.require_ems) = (true, true);
        Ok(Tls { caller: Arc::new(caller), called: Arc::new(called), caveat })
    }
}

/// The configuration for calling the server of this process. The caller shows the server's own certificate if it can
/// read that. It needs no authority: as on a plain connection, the address is known to be this process's.
pub(super) fn for_own_server(files: &TlsFiles) -> Result<Arc<ClientConfig>, rustls::Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = OwnServer(provider.signature_verification_algorithms.supported_schemes());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(rustls::ALL_VERSIONS)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let (certificate, key) = files.caller.clone().unwrap_or((files.certificate.clone(), files.key.clone()));
    let own = chain(CERTIFICATE, &certificate).ok().zip(private_key(KEY, &key).ok());
    let with_own = own.and_then(|(chain, key)| builder.clone().with_client_auth_cert(chain, key).ok());
    Ok(Arc::new(with_own.unwrap_or_else(|| builder.with_no_client_auth())))
}

/// Accepts any certificate.
#[derive(Debug)]
struct OwnServer(Vec<SignatureScheme>);

impl ServerCertVerifier for OwnServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify_tls12_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}

fn chain(setting: &'static str, path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    Ok(certificates(setting, path)?.into_iter().map(|certificate| certificate.der).collect())
}

fn certificates(setting: &'static str, path: &Path) -> Result<Vec<Certificate>, TlsError> {
    let found = pem::certificates(path).map_err(|source| TlsError::Unreadable {
        setting,
        path: path.into(),
        source,
    })?;
    match found.is_empty() {
        true => Err(TlsError::Missing { setting, path: path.into(), expected: "a certificate" }),
        false => Ok(found),
    }
}

fn private_key(setting: &'static str, path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    pem::private_key(path).map_err(|source| match source {
        PemError::NoItemsFound => {
            TlsError::Missing { setting, path: path.into(), expected: "a key that no password protects" }
        }
        source => TlsError::Unreadable { setting, path: path.into(), source },
    })
}

pub(super) fn listed_authorities(files: &TlsFiles) -> Result<Vec<Certificate>, TlsError> {
    let mut found = Vec::new();
    if let Some(path) = &files.authorities_file {
        found.extend(certificates("tls-ca-cert-file", path)?);
    }
    if let Some(path) = &files.authorities_directory {
        let failed = |source| TlsError::Directory { path: path.clone(), source };
        for entry in std::fs::read_dir(path).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            // Like OpenSSL, trust only the files that are named by a hash.
            if is_hashed(&path) {
                found.extend(certificates("tls-ca-cert-dir", &path)?);
            }
        }
    }
    Ok(found)
}

fn authorities(files: &TlsFiles) -> Result<RootCertStore, TlsError> {
    let found = listed_authorities(files)?;
    let is_trusted = |authority: &Certificate| {
        authority.is_trusted_for(SERVER_AUTH)
            && (files.ask_callers == AskCallers::Nothing || authority.is_trusted_for(CLIENT_AUTH))
    };
    let (trusted, distrusted): (Vec<_>, Vec<_>) = found.into_iter().partition(is_trusted);
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(trusted.into_iter().map(|authority| authority.der));
    match store.is_empty() {
        true if !distrusted.is_empty() => Err(TlsError::Distrusted),
        true => Err(TlsError::NoAuthority),
        false => Ok(store),
    }
}

/// Eight hexadecimal digits, a dot and a number.
fn is_hashed(path: &Path) -> bool {
    let name = path.file_name().and_then(OsStr::to_str).and_then(|name| name.split_once('.'));
    name.is_some_and(|(hash, number)| {
        hash.len() == 8 && hash.bytes().all(|b| b.is_ascii_hexdigit()) && number.parse::<u16>().is_ok()
    })
}

/// Verifies a certificate without comparing its name.
#[derive(Debug)]
struct AnyName(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        revocation: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self.0.verify_server_cert(certificate, intermediates, name, revocation, now) {
            // The name is looked at last, when all else is right.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
