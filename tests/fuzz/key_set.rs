//! Fuzzes the parser of JSON Web Key Sets.

use lictor_jwt::{KeySet, KeySetDocument, Profile, SignatureError, SignedToken};

/// Tokens with invalid signatures.
const FORGED_HS256: &str = "eyJhbGciOiJIUzI1NiJ9.e30.AAAA";
const FORGED_RS256: &str = "eyJhbGciOiJSUzI1NiJ9.e30.AAAA";
const FORGED_ES512: &str = "eyJhbGciOiJFUzUxMiJ9.e30.AAAA";

/// Checks that a parsed key set is never empty and accepts no forged token. Also checks that the
/// document for sidecars has all public keys and no symmetric key.
pub(crate) fn check_key_set_parser(input: &[u8]) {
    let verify = |keys: &KeySet, token: &str| {
        let token = SignedToken::parse(token).expect("the token is well-formed");
        keys.verify_signature(&token, usize::MAX)
    };
    for profile in [Profile::AuthMethod, Profile::Sidecar] {
        let Ok(keys) = KeySet::parse(input, profile) else { continue };
        assert!(keys.usable_keys() > 0);
        for token in [FORGED_HS256, FORGED_RS256, FORGED_ES512] {
            assert!(verify(&keys, token).is_err(), "{token}");
        }
        if profile == Profile::AuthMethod {
            assert_eq!(verify(&keys, FORGED_HS256), Err(SignatureError::NoMatchingKey));
        }
    }
    let Some(document) = KeySetDocument::parse(input) else { return };
    let public = document.to_public_json();
    let count =
        |json: &[u8]| KeySet::parse(json, Profile::AuthMethod).map_or(0, |keys| keys.usable_keys());
    assert_eq!(count(public.as_bytes()), count(input));
    if let Ok(keys) = KeySet::parse(public.as_bytes(), Profile::Sidecar) {
        assert_eq!(verify(&keys, FORGED_HS256), Err(SignatureError::NoMatchingKey));
    }
}
