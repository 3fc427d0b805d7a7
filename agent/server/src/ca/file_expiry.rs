//! Reads the expiry times of an agent's TLS files, in Unix seconds.

use std::{collections::BTreeMap, path::Path};

use lictor_config::RuntimeConfig;
use lictor_transport::tls::material;
use x509_parser::parse_x509_certificate;

/// Returns the time at which each file stops working: the first expiry in a certificate's chain, or
/// the last one in a bundle of CAs. Skips unreadable files, which fail the load if they are in use.
pub(super) fn read(config: &RuntimeConfig) -> BTreeMap<String, i64> {
    let mut times = BTreeMap::new();
    for files in [&config.tls.internal_rpc, &config.tls.https, &config.tls.grpc] {
        let ca_file = files.ca_file.as_deref().filter(|_| files.ca_path.is_none());
        let bundle = ca_file.and_then(|file| Some((file, expiry_times(file).max()?)));
        let chain =
            files.cert_file.as_deref().and_then(|file| Some((file, expiry_times(file).min()?)));
        times.extend(
            bundle.into_iter().chain(chain).map(|(file, end)| (file.display().to_string(), end)),
        );
    }
    times
}

fn expiry_times(file: &Path) -> impl Iterator<Item = i64> {
    let certificates = material::certificates("certificates", file).unwrap_or_default().into_iter();
    certificates.filter_map(|der| {
        Some(parse_x509_certificate(&der).ok()?.1.validity().not_after.timestamp())
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use crate::ca::{
        install_crypto_provider,
        server_tls::{ListenerFiles, ListenerTls},
    };

    #[test]
    fn expiry_covers_the_chain_and_changes_only_with_a_reload() {
        install_crypto_provider();
        let (dir, key) = (tempfile::tempdir().unwrap(), KeyPair::generate().unwrap());
        let write = |name: &str, years: [i32; 2]| {
            let pems = years.map(|year| {
                let mut params = CertificateParams::default();
                params.not_after = date_time_ymd(year, 1, 1);
                params.self_signed(&key).unwrap().pem()
            });
            fs::write(dir.path().join(name), pems.concat() + &key.serialize_pem()).unwrap();
            Some(dir.path().join(name))
        };
        let mut config = lictor_config::build(<_>::default(), true, Vec::new()).unwrap();
        let https = &mut config.tls.https;
        (https.ca_file, https.cert_file) = (write("ca", [2101, 2104]), write("own", [2103, 2102]));
        https.key_file = https.cert_file.clone();
        let tls = ListenerTls::load(&config).unwrap();
        let expect = |years: [i32; 2]| {
            let expected = years.map(|year| date_time_ymd(year, 1, 1).unix_timestamp());
            assert_eq!(Vec::from_iter(tls.expiry_times().into_values()), expected);
        };
        write("own", [2105, 2106]);
        expect([2104, 2102]);
        tls.stage(ListenerFiles::load(&config).unwrap()).unwrap().commit();
        expect([2104, 2105]);
    }
}
