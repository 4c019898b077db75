//! The dates of the certificates that a node depends on.
//!
//! Files often hold more than is used: a former authority, or an intermediate with a second signature. So the chain is
//! followed from the node's own certificate, as a verifier would, and only what lies on that path counts as needed.

use super::config::listed_authorities;
use super::{TlsFiles, pem};
use std::path::Path;
use x509_parser::prelude::{FromDer, X509Certificate, X509Error};

/// The first and the last second of a certificate, since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetime {
    pub start: u64,
    pub end: u64,
}

/// What cannot be read is left out: loading the files reports that.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lifetimes {
    pub own: Option<Lifetime>,
    pub client: Option<Lifetime>,
    /// The intermediates and the authorities on the paths of those two.
    pub chain: Vec<Lifetime>,
    pub authorities: Vec<Lifetime>,
    pub other_authorities: Vec<Lifetime>,
}

impl Lifetimes {
    /// Reads the files. Of several certificates for one issuer, the one that lasts longest from `now` on counts.
    pub fn read(files: &TlsFiles, now: u64) -> Lifetimes {
        let listed = listed_authorities(files).unwrap_or_default();
        let authorities: Vec<Parsed> = listed.iter().filter_map(|it| Parsed::of(&it.der).ok()).collect();
        let (mut lifetimes, mut used) = (Lifetimes::default(), Vec::new());
        let mut follow = |path: &Path| {
            let file = pem::certificates(path).ok()?;
            let leaf = Parsed::of(&file.first()?.der).ok()?;
            let chain: Vec<Parsed> = file[1..].iter().filter_map(|it| Parsed::of(&it.der).ok()).collect();
            let mut signed = &leaf;
            // The bound ends a circle of signatures.
            for _ in 0..chain.len() + authorities.len() {
                if signed.has_issuer(signed) {
                    break;
                } else if let Some(authority) = signed.issuer_among(&authorities, now) {
                    lifetimes.authorities.push(authority.lifetime);
                    used.push(authority.key().to_vec());
                    signed = authority;
                } else if let Some(intermediate) = signed.issuer_among(&chain, now) {
                    lifetimes.chain.push(intermediate.lifetime);
                    signed = intermediate;
                }
            }
            Some(leaf.lifetime)
        };
        let (own, client) =
            (follow(&files.certificate), files.caller.as_ref().and_then(|(path, _)| follow(path)));
        let others =
            authorities.iter().filter(|it| !used.iter().any(|key| key == it.key())).map(|it| it.lifetime);
        Lifetimes { own, client, other_authorities: others.collect(), ..lifetimes }
    }
}

struct Parsed<'d> {
    certificate: X509Certificate<'d>,
    lifetime: Lifetime,
}

impl<'d> Parsed<'d> {
    fn of(der: &'d [u8]) -> Result<Parsed<'d>, X509Error> {
        let (_, certificate) = X509Certificate::from_der(der)?;
        let validity = certificate.validity();
        let [start, end] =
            [validity.not_before, validity.not_after].map(|it| it.timestamp().try_into().unwrap_or(0));
        Ok(Parsed { certificate, lifetime: Lifetime { start, end } })
    }

    fn key(&self) -> &[u8] {
        &self.certificate.public_key().subject_public_key.data
    }

    fn has_issuer(&self, other: &Parsed) -> bool {
        self.certificate.issuer().as_raw() == other.certificate.subject().as_raw()
    }

    /// A renewed authority may have the name of the former one, so the signature decides where it can be checked.
    fn issuer_among<'c>(&self, candidates: &'c [Parsed<'d>], now: u64) -> Option<&'c Parsed<'d>> {
        let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
        let (signed, signature) =
            (self.certificate.tbs_certificate.as_ref(), &self.certificate.signature_value.data);
        let has_signed = |it: &Parsed| {
            algorithms.iter().any(|one| one.verify_signature(it.key(), signed, signature).is_ok())
        };
        let named = candidates.iter().filter(|it| self.has_issuer(it));
        named.max_by_key(|it| {
            (has_signed(it), (it.lifetime.start..=it.lifetime.end).contains(&now), it.lifetime.end)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

    type Issued = CertifiedIssuer<'static, KeyPair>;

    fn second(year: i32) -> u64 {
        date_time_ymd(year, 1, 1).unix_timestamp() as u64
    }

    fn until(year: i32) -> Lifetime {
        Lifetime { start: second(2000), end: second(year) }
    }

    fn issue(name: &str, end_year: i32, issuer: Option<&Issued>) -> Issued {
        let mut params = CertificateParams::new([]).expect("no names");
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (params.not_before, params.not_after) = (date_time_ymd(2000, 1, 1), date_time_ymd(end_year, 1, 1));
        let key = KeyPair::generate().expect("a key");
        match issuer {
            Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer),
            None => CertifiedIssuer::self_signed(params, key),
        }
        .expect("a certificate")
    }

    #[test]
    fn only_certificates_on_the_path_to_an_authority_are_needed() {
        let (root, namesake) = (issue("root", 2040, None), issue("root", 2060, None));
        let (former, middle) = (issue("former", 2010, None), issue("middle", 2035, Some(&root)));
        let (own, client) = (issue("own", 2030, Some(&middle)), issue("client", 2031, Some(&root)));
        let home = tempfile::tempdir().expect("a directory");
        let write = |name: &str, all: &[&Issued]| {
            let path = home.path().join(name);
            std::fs::write(&path, all.iter().map(|it| it.pem()).collect::<String>()).expect("written");
            path
        };
        let files = TlsFiles {
            certificate: write("own", &[&own, &former, &middle]),
            caller: Some((write("client", &[&client]), "unread".into())),
            authorities_file: Some(write("authorities", &[&former, &root, &namesake])),
            ..TlsFiles::default()
        };
        let expected = Lifetimes {
            own: Some(until(2030)),
            client: Some(until(2031)),
            chain: vec![until(2035)],
            authorities: vec![until(2040); 2],
            other_authorities: vec![until(2010), until(2060)],
        };
        assert_eq!(Lifetimes::read(&files, second(2025)), expected);
        assert!((0..own.der().len()).all(|length| Parsed::of(&own.der()[..length]).is_err()));
    }
}
