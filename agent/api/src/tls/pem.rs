//! Reads PEM text as people save it.

use rustls::pki_types::{CertificateDer, pem::PemObject as _};

/// Returns at least one certificate.
pub fn parse_certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = normalize(pem);
    let parsed = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    let certificates = parsed.ok().filter(|certificates| !certificates.is_empty());
    certificates.ok_or_else(|| "the certificate is not in PEM format".to_owned())
}

/// Removes BOMs, indentation and carriage returns, and separates files that were joined without a
/// line break. The parser would skip the second file.
pub fn normalize(pem: &str) -> String {
    let pem = pem.replace('\u{feff}', "");
    let separate = |line: &str| match line.starts_with("-----END ") {
        true => line.replace("-----BEGIN ", "\n-----BEGIN "),
        false => line.to_owned(),
    };
    pem.lines().map(|line| separate(line.trim()) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_files_are_read_whole_or_rejected() {
        let pem = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
        for separator in ["", " ", "\r", "\r\n", "\u{feff}", "\n\u{feff}", "subject=CN=a\n"] {
            let joined = [pem.trim(); 3].join(separator);
            assert_eq!(parse_certificates(&joined).unwrap().len(), 3, "{separator:?}");
            assert!(parse_certificates(&joined[..joined.len() - 99]).is_err(), "{separator:?}");
        }
    }
}
