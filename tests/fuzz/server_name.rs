//! Fuzz target for the mask of TLS server names.

use lictor_copy::ServerNameMask;
use rustls::server::Acceptor;

/// The result does not depend on the segments, and a ClientHello with a DNS name stays unchanged.
pub(crate) fn check_server_name_mask(input: &[u8]) {
    let [whole, pieces] = [usize::MAX, 3].map(|size| {
        let (mut mask, mut bytes) = (ServerNameMask::default(), input.to_vec());
        bytes.chunks_mut(size).for_each(|it| mask.apply(it));
        assert_eq!(mask.original_name().is_some(), bytes != input);
        bytes
    });
    assert_eq!(whole, pieces);
    assert!(whole.iter().zip(input).all(|(new, old)| new == old || *new == b'_'));
    assert!(!has_dns_name(input) || whole == input);
}

fn has_dns_name(mut bytes: &[u8]) -> bool {
    let mut acceptor = Acceptor::default();
    acceptor.read_tls(&mut bytes).is_ok()
        && matches!(acceptor.accept(), Ok(Some(it)) if it.client_hello().server_name().is_some())
}
