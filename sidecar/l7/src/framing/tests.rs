use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};

use super::*;

const AMBIGUOUS: [&str; 3] = [
    "POST / HTTP/1.1\r\nContent-Length: 0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    "POST / HTTP/1.1\nTRANSFER-ENCODING:chunked\nhost: a\ncontent-length: x\n\n",
    "POST / HTTP/1.1\r\nc:\r\ncontent-length:\t05 \ntransfer-encoding: gzip, chunked\r\n\r\n",
];

/// Returns valid requests, some of which contain an ambiguous request as data.
fn valid_requests() -> Vec<String> {
    let data = AMBIGUOUS[0];
    let length = data.len();
    let chunked = "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n";
    vec![
        "GET / HTTP/1.1\r\nhost: a\r\n\r\n".to_owned(),
        "\r\n\nGET / HTTP/1.0\n\n".to_owned(),
        "GET / HTTP/1.1\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n".to_owned(),
        "PUT / HTTP/1.1\r\ncontent-length: 0\r\nte: trailers\r\ntransfer-encodings: 1\r\n\r\n"
            .to_owned(),
        format!("PUT / HTTP/1.1\r\ncontent-length: {length}\r\nContent-Length:{length}\n\n{data}"),
        format!("{chunked}x-content-length: 1\r\n\r\n{length:X} ;a=1\r\n{data}\r\n00\r\n\r\n"),
        format!("{chunked}\r\n1\r\n\n\r\n0;a\r\ncontent-length: 9\r\nb: 1\r\n\r\n"),
    ]
}

fn scan(input: &[u8], piece_length: usize) -> FramingScanner {
    let mut scanner = FramingScanner::default();
    for piece in input.chunks(piece_length) {
        scanner.feed(&mut piece.to_vec());
    }
    scanner
}

#[test]
fn stops_for_good_at_input_that_is_not_http() {
    for input in [
        "\0",
        "GET / HTTP/1.1\r\n folded\r\n\r\n",
        "PUT / HTTP/1.1\r\ncontent-length: -1\r\n\r\n",
        "PUT / HTTP/1.1\r\ncontent-length: 18446744073709551616\r\n\r\n",
        "PUT / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\nx\r\n",
        "PUT / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n10000000000000000\r\n",
    ] {
        let scanner = scan([input, AMBIGUOUS[0]].concat().as_bytes(), 7);
        assert_eq!((scanner.state, scanner.first_ambiguous_request()), (State::Stopped, None));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn finds_the_first_ambiguous_request_of_a_connection(
        requests in vec(select(valid_requests()), 0..6),
        ambiguous in select(AMBIGUOUS.to_vec()),
        piece_length in 1..200_usize,
    ) {
        let mut scanner = scan(requests.concat().as_bytes(), piece_length);
        prop_assert_eq!(scanner.first_ambiguous_request(), None);
        scanner.feed(&mut ambiguous.repeat(2).into_bytes());
        prop_assert_eq!(scanner.first_ambiguous_request(), Some(requests.len() as u64));
    }

    #[test]
    fn the_result_does_not_depend_on_how_damaged_input_is_split(
        requests in vec(select(valid_requests()), 1..4),
        removed in vec(any::<usize>(), 0..4),
        piece_length in 1..40_usize,
    ) {
        let mut input = requests.concat().into_bytes();
        for position in removed {
            input.remove(position % input.len());
        }
        prop_assert_eq!(scan(&input, piece_length), scan(&input, input.len()));
    }
}
