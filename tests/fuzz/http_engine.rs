//! Fuzz targets for the code that reads a client's bytes before hyper and h2 do.

use http::{Request, uri::PathAndQuery};
use lictor_l7::{
    detect::starts_request,
    framing::FramingScanner,
    http2::{filter::FrameFilter, path_aliases::PathAliases},
    target::unmask_target,
};

/// The result of the scanner does not depend on how its input is split.
pub(crate) fn check_framing_scanner(input: &[u8]) {
    let scan = |length: usize| {
        let (mut scanner, mut masked) = (FramingScanner::default(), input.to_vec());
        masked.chunks_mut(length).for_each(|piece| scanner.feed(piece));
        (scanner, masked)
    };
    for length in [1, 7] {
        assert_eq!(scan(length), scan(usize::MAX));
    }
}

/// Masking changes no valid target, and every masked target can be restored.
pub(crate) fn check_target_masking(target: &[u8]) {
    let (mut scanner, mut line) = (FramingScanner::default(), [b"GET ", target].concat());
    scanner.feed(&mut line);
    let is_one_word = !target.iter().any(u8::is_ascii_whitespace);
    let Some(masked) = PathAndQuery::try_from(&line[4..]).ok().filter(|_| is_one_word) else {
        return;
    };
    let Ok(request) = Request::get(masked).body(()) else { return };
    let mut head = request.into_parts().0;
    assert_eq!(unmask_target(&mut head, &scanner.take_masked_bytes(0)), Some(()));
    if let Ok(valid) = PathAndQuery::try_from(target) {
        assert_eq!((head.uri.path(), head.uri.query()), (valid.path(), valid.query()));
    }
}

/// The output of the HTTP/2 filter does not depend on how its input is split.
pub(crate) fn check_frame_filter(input: &[u8]) {
    let (aliases, path) = (PathAliases::default(), [b"/?<", input].concat());
    if let Some(alias) = aliases.add(&path) {
        assert_eq!(alias.len(), path.len());
        let resolved = aliases.resolve(&alias.try_into().expect("a valid path")).expect("an alias");
        assert!(resolved.query().is_some_and(|it| it.starts_with("%3C")), "{resolved}");
    }
    // Random bytes are rarely a frame, so the input is also used as a header block.
    let length = input.len().min(0xffff) as u16;
    let headers = [&[0][..], &length.to_be_bytes(), &[1, 4, 0, 0, 0, 1], input].concat();
    for frames in [input, &headers] {
        let connection = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", frames].concat();
        let filter = |length: usize| -> Vec<u8> {
            let mut filter = FrameFilter::for_client_frames(true);
            let filtered = |piece: &[u8]| filter.filter(piece).unwrap_or_else(|| piece.to_vec());
            connection.chunks(length).flat_map(filtered).collect()
        };
        for length in [1, 7] {
            assert_eq!(filter(length), filter(usize::MAX));
        }
    }
}

/// A request is recognized however much of it has arrived, once its target has started.
pub(crate) fn check_request_detection(input: &[u8]) {
    if starts_request(input) {
        let target = input.iter().position(|byte| *byte == b' ').expect("a method ends") + 1;
        assert!((target + 1..input.len()).take(300).all(|end| starts_request(&input[..end])));
    }
}
