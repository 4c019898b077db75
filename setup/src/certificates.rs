//! The cluster's certificate authority, and the certificates of nodes and gateways.
//!
//! A new authority has a *link*: a second certificate for its key, which the former authority has signed. A node shows
//! the links behind its own certificate. So a machine that trusts only an earlier authority accepts the node, and the
//! machines can learn of a change in any order. This is the "new with old" certificate of RFC 4210.

use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData, SerialNumber,
};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use sha2::{Digest, Sha256};
use time::{Date, Duration, OffsetDateTime};

use crate::Result;

/// Nothing renews the authority's certificate, so it should outlast the cluster.
const AUTHORITY_YEARS: i64 = 30;
const NODE_YEARS: i64 = 5;
/// A certificate is renewed long before its end, so that a renewal that fails can stay unnoticed for years.
const RENEWAL_AGE: Duration = Duration::days(30);
/// Each link makes a handshake 450 bytes longer.
const MAX_LINKS: usize = 16;
const CERTIFICATE: &str = "CERTIFICATE";

pub type Certificates = Vec<CertificateDer<'static>>;

/// A certificate authority with its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority {
    /// All that the nodes trust. There are two while the authority is being changed.
    pub trusted: Certificates,
    /// In DER.
    pub key: Vec<u8>,
    /// The link of this authority, and then those of its predecessors.
    pub links: Certificates,
}

/// A key and its certificate.
pub struct Identity {
    /// Both in one text, so that one rename replaces them together.
    pub pem: String,
    pub last_day: Date,
}

impl Authority {
    pub fn generate(cluster_name: &str) -> Result<Authority> {
        let key = new_key()?;
        let parameters = of_authority(&format!("redis-raft {cluster_name}"))?;
        let certificate = parameters.self_signed(&key).map_err(failed)?;
        Ok(Authority {
            trusted: vec![certificate.der().clone()],
            key: key.serialize_der(),
            links: Vec::new(),
        })
    }

    /// A new authority, which is linked to this one.
    pub fn successor(&self) -> Result<Authority> {
        // OpenSSL does not count a link between equal names against the path length of 0 that release 0.6.0 has set.
        let own = self.certificate()?;
        let name = x509_parser::parse_x509_certificate(own).ok().and_then(|(_, parsed)| {
            Some(parsed.subject().iter_common_name().next()?.as_str().ok()?.to_owned())
        });
        let (key, mut parameters) = (new_key()?, of_authority(name.as_deref().unwrap_or("redis-raft"))?);
        let certificate = parameters.self_signed(&key).map_err(failed)?;
        // Two certificates of one issuer's name must not have the same number.
        parameters.serial_number = Some(SerialNumber::from(getrandom::u64().map_err(|it| it.to_string())?));
        parameters.use_authority_key_identifier_extension = true;
        let link = parameters.signed_by(&key, &self.issuer()?).map_err(failed)?;
        Ok(Authority {
            trusted: [self.trusted.as_slice(), std::slice::from_ref(certificate.der())].concat(),
            key: key.serialize_der(),
            links: [link.der()].into_iter().chain(&self.links).take(MAX_LINKS).cloned().collect(),
        })
    }

    /// `key` has the links behind the key.
    pub fn from_pem(trusted: &str, key: &str) -> Result<Authority> {
        let links = sections(key)?;
        let key = KeyPair::from_pem(key).map_err(|error| format!("the key cannot be read: {error}"))?;
        let authority = Authority { trusted: from_pem(trusted)?, key: key.serialize_der(), links };
        authority.issuer()?;
        Ok(authority)
    }

    /// The key, and the links.
    pub fn key_pem(&self) -> Result<String> {
        Ok(self.issuer()?.key().serialize_pem() + &to_pem(&self.links))
    }

    /// Makes a key and a certificate for the node on `host`.
    pub fn issue(&self, host: &str) -> Result<Identity> {
        let mut parameters = parameters(host, &[host, "localhost", "127.0.0.1"], NODE_YEARS)?;
        parameters.use_authority_key_identifier_extension = true;
        let key = new_key()?;
        let certificate = parameters.signed_by(&key, &self.issuer()?).map_err(failed)?;
        Ok(Identity::of(&key, certificate.pem() + &to_pem(&self.links), &parameters))
    }

    /// The one of the trusted certificates to which the key belongs.
    pub fn certificate(&self) -> Result<&CertificateDer<'static>> {
        let key = KeyPair::try_from(self.key.as_slice()).map_err(failed)?;
        let has_key = |der: &&CertificateDer| {
            x509_parser::parse_x509_certificate(der)
                .is_ok_and(|(_, parsed)| parsed.public_key().raw == key.subject_public_key_info())
        };
        Ok(self.trusted.iter().find(has_key).ok_or("the key belongs to none of the certificates")?)
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>> {
        let key = KeyPair::try_from(self.key.as_slice()).map_err(failed)?;
        Issuer::from_ca_cert_der(self.certificate()?, key).map_err(failed)
    }
}

impl Identity {
    /// For a gateway. Its server needs a certificate to use TLS at all, but no member asks for it. So the authority need
    /// not sign it, and a gateway's token need not carry a key.
    pub fn self_signed() -> Result<Identity> {
        let parameters = parameters("redis-raft gateway", &["localhost"], AUTHORITY_YEARS)?;
        let key = new_key()?;
        Ok(Identity::of(&key, parameters.self_signed(&key).map_err(failed)?.pem(), &parameters))
    }

    fn of(key: &KeyPair, certificates: String, parameters: &CertificateParams) -> Identity {
        Identity { pem: certificates + &key.serialize_pem(), last_day: parameters.not_after.date() }
    }
}

/// Whether a node on `host` should replace the first certificate in `pem`.
pub fn is_due(pem: &str, host: &str) -> bool {
    let is_good = || {
        let der = from_pem(pem).ok()?.swap_remove(0);
        let name = ServerName::try_from(host).ok()?;
        rustls::client::verify_server_name(&ParsedCertificate::try_from(&der).ok()?, &name).ok()?;
        let validity = x509_parser::parse_x509_certificate(&der).ok()?.1.validity().clone();
        let (first, last) = (validity.not_before.to_datetime(), validity.not_after.to_datetime());
        (first..(first + RENEWAL_AGE).min(last)).contains(&OffsetDateTime::now_utc()).then_some(())
    };
    is_good().is_none()
}

/// A short name for a certificate or a public key.
pub fn fingerprint(bytes: &[u8]) -> String {
    redisraft_text::hex(&Sha256::digest(bytes)[..8])
}

/// `first`, and then what it lacks of `second`.
pub fn union(first: &[CertificateDer<'static>], second: &[CertificateDer<'static>]) -> Certificates {
    first.iter().chain(second.iter().filter(|it| !first.contains(it))).cloned().collect()
}

/// P-256 is the curve that every client library accepts, and the cheapest in a handshake.
fn new_key() -> Result<KeyPair> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)
}

/// The path length is not limited, because the links of later authorities lengthen the path.
fn of_authority(subject: &str) -> Result<CertificateParams> {
    let mut parameters = parameters(subject, &[], AUTHORITY_YEARS)?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    parameters.extended_key_usages.clear();
    Ok(parameters)
}

fn parameters(subject: &str, hosts: &[&str], years: i64) -> Result<CertificateParams> {
    let hosts: Vec<String> = hosts.iter().map(|host| host.to_string()).collect();
    let mut parameters = CertificateParams::new(hosts).map_err(failed)?;
    parameters.distinguished_name = DistinguishedName::new();
    // RFC 5280 allows 64 characters.
    parameters.distinguished_name.push(DnType::CommonName, redisraft_text::truncated(subject, 64));
    let now = OffsetDateTime::now_utc();
    // A machine whose clock is a little behind must accept it too.
    parameters.not_before = now - Duration::days(1);
    parameters.not_after = now + Duration::days(365 * years);
    parameters.is_ca = IsCa::ExplicitNoCa;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(parameters)
}

/// The certificates in `text`, of which there must be one at least.
pub fn from_pem(text: &str) -> Result<Certificates> {
    Ok(Some(sections(text)?).filter(|found| !found.is_empty()).ok_or("there is no certificate")?)
}

fn sections(text: &str) -> Result<Certificates> {
    let sections = pem::parse_many(text).map_err(|error| format!("this is not PEM: {error}"))?;
    let sections = sections.into_iter().filter(|section| section.tag() == CERTIFICATE);
    Ok(sections.map(|section| section.into_contents().into()).collect())
}

pub fn to_pem(certificates: &[CertificateDer]) -> String {
    let style = EncodeConfig::new().set_line_ending(LineEnding::LF);
    certificates.iter().map(|der| pem::encode_config(&Pem::new(CERTIFICATE, der.to_vec()), style)).collect()
}

fn failed(error: rcgen::Error) -> String {
    format!("cannot make a certificate: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn issuer_of(identity: &Identity) -> String {
        x509_parser::parse_x509_certificate(&from_pem(&identity.pem).unwrap()[0])
            .unwrap()
            .1
            .issuer()
            .to_string()
    }

    #[test]
    fn of_two_trusted_authorities_the_one_with_the_key_signs() {
        let (old, new) = (Authority::generate("old").unwrap(), Authority::generate("new").unwrap());
        let both = to_pem(&old.trusted) + &to_pem(&new.trusted);
        for (authority, name) in [(old, "CN=redis-raft old"), (new, "CN=redis-raft new")] {
            let read = Authority::from_pem(&both, &authority.key_pem().unwrap()).unwrap();
            assert_eq!(issuer_of(&read.issue("a").unwrap()), name);
        }
    }

    #[test]
    fn links_are_read_back_with_the_key_and_their_number_is_bounded() {
        let first = Authority::generate("shop").unwrap();
        let last = (0..=MAX_LINKS).fold(first, |authority, _| authority.successor().unwrap());
        assert_eq!(last.links.len(), MAX_LINKS);
        assert_eq!(Authority::from_pem(&to_pem(&last.trusted), &last.key_pem().unwrap()), Ok(last));
    }

    #[test]
    fn a_certificate_is_due_if_it_is_old_or_for_another_host() {
        let fresh = Authority::generate("shop").unwrap().issue("a").unwrap().pem;
        assert!(!is_due(&fresh, "a") && is_due(&fresh, "b") && is_due("damaged", "a"));
        let mut old = parameters("a", &["a"], NODE_YEARS).unwrap();
        old.not_before -= RENEWAL_AGE;
        assert!(is_due(&old.self_signed(&new_key().unwrap()).unwrap().pem(), "a"));
    }

    #[test]
    fn a_key_of_another_authority_is_refused() {
        let (one, other) = (Authority::generate("one").unwrap(), Authority::generate("other").unwrap());
        let error = Authority::from_pem(&to_pem(&one.trusted), &other.key_pem().unwrap()).unwrap_err();
        assert_eq!(error, "the key belongs to none of the certificates");
    }
}
