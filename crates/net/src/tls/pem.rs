//! Reads PEM files in all forms that OpenSSL, and so the server, takes: with byte order marks, and with OpenSSL's own
//! labels for certificates.

use super::trust;
use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;

pub struct Certificate {
    pub der: CertificateDer<'static>,
    /// What `openssl x509 -trustout` has appended, or nothing.
    trust: Vec<u8>,
}

impl Certificate {
    /// Whether the trust settings allow this usage.
    pub fn is_trusted_for(&self, usage: &[u8]) -> bool {
        trust::allows(&self.trust, usage)
    }
}

pub fn certificates(path: &Path) -> Result<Vec<Certificate>, Error> {
    let split = |section: CertificateDer<'_>| {
        let trust = trust::behind_certificate(&section);
        Certificate { der: section[..section.len() - trust.len()].to_vec().into(), trust: trust.to_vec() }
    };
    CertificateDer::pem_slice_iter(&read(path)?).map(|section| section.map(split)).collect()
}

pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    PrivateKeyDer::from_pem_slice(&read(path)?)
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let bytes = std::fs::read(path).map_err(Error::Io)?;
    // OpenSSL skips any bytes between the sections, such as a comment in Latin-1. Within a section, a replaced byte is
    // an error of base64.
    let text = redisraft_text::file::text(&bytes).unwrap_or_else(|error| error.lossy);
    // Files that were joined into a chain have a mark each.
    let mut text = text.replace('\u{feff}', "");
    for label in [" TRUSTED CERTIFICATE-----", " X509 CERTIFICATE-----"] {
        text = text.replace(label, " CERTIFICATE-----");
    }
    Ok(text.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_and_its_key_are_read_from_each_saved_form_of_their_file() {
        let made = rcgen::generate_simple_self_signed(["a".into()]).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let mut forms = redisraft_text::file::saved_forms(&format!("{certificate}{key}"));
        forms.push(format!("\u{feff}{certificate}\u{feff}{key}").into());
        forms.push([b"friendlyName: caf\xe9\n", certificate.as_bytes(), key.as_bytes()].concat());
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in forms {
            std::fs::write(&file, &bytes).unwrap();
            assert_eq!(certificates(file.path()).unwrap()[0].der, *made.cert.der(), "{bytes:?}");
            assert_eq!(private_key(file.path()).unwrap().secret_der(), made.signing_key.serialize_der());
        }
        let mut damaged = certificate.into_bytes();
        damaged[40] = 0xe9;
        std::fs::write(&file, damaged).unwrap();
        assert!(certificates(file.path()).is_err());
    }
}
