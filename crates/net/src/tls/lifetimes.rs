//! The dates of the certificates that a node depends on.
//!
//! Files often hold more than is used: a former authority, or an intermediate with a second signature. So the chain is
//! followed from the node's own certificate, as a verifier would, and only what lies on that path counts as needed.

use super::config::listed_authorities;
use super::{TlsFiles, pem};
use der::asn1::{AnyRef, BitStringRef, GeneralizedTime, UtcTime};
use der::{Decode, Reader, SliceReader, Tag, Tagged};
use std::path::Path;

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
                if signed.subject == signed.issuer {
                    break;
                } else if let Some(authority) = signed.issuer_among(&authorities, now) {
                    lifetimes.authorities.push(authority.lifetime);
                    used.push(authority.key.to_vec());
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
            authorities.iter().filter(|it| !used.iter().any(|key| key == it.key)).map(|it| it.lifetime);
        Lifetimes { own, client, other_authorities: others.collect(), ..lifetimes }
    }
}

/// The parts of a certificate (RFC 5280, 4.1) that tell who has signed it, and for how long.
struct Parsed<'d> {
    signed_bytes: &'d [u8],
    signature: &'d [u8],
    issuer: &'d [u8],
    subject: &'d [u8],
    key: &'d [u8],
    lifetime: Lifetime,
}

impl<'d> Parsed<'d> {
    fn of(der: &'d [u8]) -> der::Result<Parsed<'d>> {
        let inside = |sequence: AnyRef<'d>| SliceReader::new(sequence.value());
        let mut certificate = inside(AnyRef::from_der(der)?)?;
        let (signed_bytes, _algorithm) = (certificate.tlv_bytes()?, certificate.tlv_bytes()?);
        let signature = certificate.decode::<BitStringRef>()?.raw_bytes();
        let mut fields = inside(AnyRef::from_der(signed_bytes)?)?;
        if Tag::peek(&fields)?.is_context_specific() {
            fields.tlv_bytes()?; // the version
        }
        let (_serial, _algorithm, issuer) = (fields.tlv_bytes()?, fields.tlv_bytes()?, fields.tlv_bytes()?);
        let mut validity = inside(fields.decode()?)?;
        // The library reads no date before 1970.
        let lifetime =
            Lifetime { start: time(validity.decode()?).unwrap_or(0), end: time(validity.decode()?)? };
        let subject = fields.tlv_bytes()?;
        let mut key_info = inside(fields.decode()?)?;
        let (_algorithm, key) = (key_info.tlv_bytes()?, key_info.decode::<BitStringRef>()?.raw_bytes());
        Ok(Parsed { signed_bytes, signature, issuer, subject, key, lifetime })
    }

    /// A renewed authority may have the name of the former one, so the signature decides where it can be checked.
    fn issuer_among<'c>(&self, candidates: &'c [Parsed<'d>], now: u64) -> Option<&'c Parsed<'d>> {
        let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
        let has_signed = |it: &Parsed| {
            algorithms
                .iter()
                .any(|one| one.verify_signature(it.key, self.signed_bytes, self.signature).is_ok())
        };
        let named = candidates.iter().filter(|it| it.subject == self.issuer);
        named.max_by_key(|it| {
            (has_signed(it), (it.lifetime.start..=it.lifetime.end).contains(&now), it.lifetime.end)
        })
    }
}

fn time(time: AnyRef) -> der::Result<u64> {
    let since_1970 = match time.tag() {
        Tag::UtcTime => time.decode_as::<UtcTime>()?.to_unix_duration(),
        _ => time.decode_as::<GeneralizedTime>()?.to_unix_duration(),
    };
    Ok(since_1970.as_secs())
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
