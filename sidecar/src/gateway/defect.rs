//! Finds the reasons for which clients would reject a certificate chain.

use rustls_pki_types::CertificateDer;
use x509_parser::{certificate::X509Certificate, parse_x509_certificate, time::ASN1Time};

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Defect {
    #[error("its chain has a damaged certificate")]
    Damaged,
    #[error("it expired at {0}")]
    Expired(ASN1Time),
    #[error("it is valid only from {0}")]
    Premature(ASN1Time),
    #[error("its extended key usage lacks serverAuth")]
    NotForServers,
    #[error("it lacks a valid intermediate certificate, which the previous one had; append it")]
    LostIssuer,
    #[error("it is valid for none of the hostnames that the previous one served")]
    OtherNames,
}

/// `working` is the chain in use, or empty. Only it can show that clients need an intermediate.
pub(super) fn check(
    chain: &[CertificateDer<'_>],
    working: &[CertificateDer<'_>],
    now: ASN1Time,
) -> Result<(), Defect> {
    let chain = parse(chain).ok_or(Defect::Damaged)?;
    let leaf = chain.first().ok_or(Defect::Damaged)?;
    let is_issuer = |it: &X509Certificate<'_>| {
        it.subject() == leaf.issuer()
            && it.subject() != it.issuer()
            && it.validity().is_valid_at(now)
    };
    let (validity, usage) = (leaf.validity(), leaf.extended_key_usage().ok().flatten());
    if validity.not_after < now {
        Err(Defect::Expired(validity.not_after))
    } else if now < validity.not_before {
        Err(Defect::Premature(validity.not_before))
    } else if usage.is_some_and(|it| !it.value.server_auth && !it.value.any) {
        Err(Defect::NotForServers)
    } else if parse(working).iter().flatten().any(is_issuer) && !chain.iter().any(is_issuer) {
        Err(Defect::LostIssuer)
    } else {
        Ok(())
    }
}

fn parse<'a>(chain: &'a [CertificateDer<'_>]) -> Option<Vec<X509Certificate<'a>>> {
    chain.iter().map(|der| Some(parse_x509_certificate(der).ok()?.1)).collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{
        CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, date_time_ymd,
    };

    use super::*;

    fn issue(
        name: &str,
        issuer: &str,
        change: fn(&mut CertificateParams),
    ) -> CertificateDer<'static> {
        let [mut own, issuer] = [name, issuer].map(|name| {
            let mut parameters = CertificateParams::default();
            parameters.distinguished_name.push(DnType::CommonName, name);
            parameters
        });
        change(&mut own);
        let key = KeyPair::generate().unwrap();
        own.signed_by(&key, &Issuer::new(issuer, &key)).unwrap().into()
    }

    #[test]
    fn replacement_must_be_acceptable_to_clients() {
        let expire = |it: &mut CertificateParams| it.not_after = date_time_ymd(2001, 1, 1);
        let working = [("shop", "middle"), ("middle", "root"), ("root", "root")]
            .map(|(name, issuer)| issue(name, issuer, |_| {}));
        let for_clients = issue("shop", "root", |it| {
            it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]
        });
        let [leaf, middle, _] = &working;
        for (chain, expected) in [
            (vec![leaf, middle, &issue("root", "older", expire)], "ok"),
            (vec![&issue("shop", "root", |_| {})], "ok"),
            (vec![leaf], "it lacks a valid intermediate"),
            (vec![leaf, &issue("middle", "root", expire)], "it lacks a valid intermediate"),
            (vec![leaf, &middle[..99].into()], "its chain has a damaged"),
            (vec![&issue("shop", "root", expire)], "it expired"),
            (
                vec![&issue("shop", "root", |it| it.not_before = date_time_ymd(3000, 1, 1))],
                "it is valid only from",
            ),
            (vec![&for_clients], "its extended key usage"),
        ] {
            let found =
                check(&Vec::from_iter(chain.into_iter().cloned()), &working, ASN1Time::now());
            let found = found.map_or_else(|it| it.to_string(), |()| "ok".to_owned());
            assert!(found.starts_with(expected), "{found}, not {expected}");
        }
    }
}
