//! Certificates for tests, made anew each time.
#![allow(dead_code)] // Each test file uses its part.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PKCS_ECDSA_P256_SHA256,
    SignatureAlgorithm,
};
use redisraft_net::{Tls, TlsFiles};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The name in each certificate.
pub const NAME: &str = "node.test";

/// Signs the certificates of a cluster, and keeps them in a directory.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    directory: tempfile::TempDir,
}

impl Authority {
    pub fn new() -> Authority {
        let directory = tempfile::tempdir().expect("a directory");
        let mut params = CertificateParams::new([]).expect("no names");
        params.distinguished_name.push(DnType::CommonName, text(directory.path()));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("an authority");
        let authority = Authority { issuer, directory };
        std::fs::write(authority.path("ca.crt"), authority.issuer.pem()).expect("written");
        authority
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A new certificate and its key, as `<name>.crt` and `<name>.key`.
    pub fn issue(&self, name: &str) -> TlsFiles {
        self.issue_with(
            name,
            CertificateParams::new([NAME.to_string()]).expect("a name"),
            &PKCS_ECDSA_P256_SHA256,
        )
    }

    /// Like [`Authority::issue`], valid between two times in seconds since 1970.
    pub fn issue_for(&self, name: &str, start: u64, end: u64) -> TlsFiles {
        self.issue_for_algorithm(name, start, end, &PKCS_ECDSA_P256_SHA256)
    }

    pub fn issue_for_algorithm(
        &self,
        name: &str,
        start: u64,
        end: u64,
        algorithm: &'static SignatureAlgorithm,
    ) -> TlsFiles {
        let mut params = CertificateParams::new([NAME.to_string()]).expect("a name");
        let time = |seconds| rcgen::date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs(seconds);
        (params.not_before, params.not_after) = (time(start), time(end));
        self.issue_with(name, params, algorithm)
    }

    fn issue_with(
        &self,
        name: &str,
        params: CertificateParams,
        algorithm: &'static SignatureAlgorithm,
    ) -> TlsFiles {
        let key = KeyPair::generate_for(algorithm).expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        let files = TlsFiles {
            certificate: self.path(&format!("{name}.crt")),
            key: self.path(&format!("{name}.key")),
            authorities_file: Some(self.path("ca.crt")),
            ..TlsFiles::default()
        };
        std::fs::write(&files.certificate, certificate.pem()).expect("written");
        std::fs::write(&files.key, key.serialize_pem()).expect("written");
        files
    }

    /// To open connections with a certificate of its own, outside of the module.
    pub fn client(&self, name: &str) -> Arc<ClientConfig> {
        let mut authorities = RootCertStore::empty();
        authorities.add(self.issuer.der().clone()).expect("an authority");
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder.expect("versions").with_root_certificates(authorities);
        let (chain, key) = read(&self.issue(name));
        Arc::new(builder.with_client_auth_cert(chain, key).expect("a client"))
    }

    /// To take connections, of anybody.
    pub fn server(&self, name: &str) -> Arc<ServerConfig> {
        let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let (chain, key) = read(&self.issue(name));
        let config = builder.expect("versions").with_no_client_auth().with_single_cert(chain, key);
        Arc::new(config.expect("a server"))
    }

    pub fn tls(&self, name: &str) -> Tls {
        Tls::load(&self.issue(name)).expect("good certificates")
    }
}

fn read(files: &TlsFiles) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let certificate = CertificateDer::from_pem_file(&files.certificate).expect("a certificate");
    (vec![certificate], PrivateKeyDer::from_pem_file(&files.key).expect("a key"))
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

pub fn text(path: &Path) -> String {
    path.display().to_string()
}

/// The server's own settings, with a port for clients in TLS.
pub fn settings(files: &TlsFiles, port: u16) -> String {
    let authority = files.authorities_file.as_ref().expect("an authority");
    format!(
        "--tls-port {port} --tls-cert-file {} --tls-key-file {} --tls-ca-cert-file {}",
        text(&files.certificate),
        text(&files.key),
        text(authority)
    )
}
