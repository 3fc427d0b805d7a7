//! Fuzz target for the mask and the reader of TLS server names.

use lictor_copy::{ServerNameMask, ServerNameReader};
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
    let [name, of_pieces] = [usize::MAX, 3].map(|size| read_name(input, size));
    assert_eq!(name, of_pieces);
    if let Some(expected) = dns_name(input) {
        assert_eq!(whole, input);
        // The reader takes only the first name of a list.
        assert!(name.is_some_and(|name| !name.is_empty()), "{expected}");
    }
}

fn read_name(input: &[u8], size: usize) -> Option<Vec<u8>> {
    let mut reader = ServerNameReader::default();
    let mut results = input.chunks(size).map(|piece| reader.read(piece, usize::MAX));
    results.find(|result| *result != Ok(false))?.ok()?;
    Some(reader.name().to_vec())
}

fn dns_name(mut bytes: &[u8]) -> Option<String> {
    let mut acceptor = Acceptor::default();
    acceptor.read_tls(&mut bytes).ok()?;
    acceptor.accept().ok()??.client_hello().server_name().map(str::to_owned)
}
