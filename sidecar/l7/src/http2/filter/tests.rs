use super::*;

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
}

fn field(prefix: u8, value: &str) -> Vec<u8> {
    let mut field = vec![prefix];
    append_string(&mut field, value.as_bytes());
    field
}

fn coded_field(prefix: u8, value: &str) -> Vec<u8> {
    let mut coded = Vec::new();
    httlib_huffman::encode(value.as_bytes(), &mut coded).expect("every byte has a code");
    [vec![prefix, 0x80 | coded.len() as u8], coded].concat()
}

/// Checks the output for `frames` in pieces of every length.
fn assert_filtered(frames: &[u8], expected: &[u8]) {
    let input = [&[0; PREFACE_BYTES], frames].concat();
    for length in 1..=input.len() {
        let mut filter = FrameFilter::for_client_frames(true);
        let filtered = |piece: &[u8]| filter.filter(piece).unwrap_or_else(|| piece.to_vec());
        let output: Vec<u8> = input.chunks(length).flat_map(filtered).collect();
        assert_eq!(&output[PREFACE_BYTES..], expected, "pieces of {length} bytes");
    }
}

#[test]
fn drops_only_meaningless_data_frames() {
    // The payload looks like an empty frame.
    let kept = [frame(DATA, 0, &frame(DATA, 0, b"")), frame(DATA, 1, b"")];
    let input = [frame(DATA, 0, b""), kept[0].clone(), frame(DATA, 0, b""), kept[1].clone()];
    assert_filtered(&input.concat(), &kept.concat());
}

#[test]
fn repairs_the_authority_and_the_path() {
    let long = "x".repeat(300);
    let request = |authority: Vec<u8>, path: &str| {
        let block = [&[2, 0, 0, 0, 0, 0, 0x83][..], &authority, &field(4, path), &[0x86, 0, 0]];
        [frame(HEADERS, PADDED | PRIORITY, &block.concat()), frame(DATA, 1, b"x")].concat()
    };
    assert_filtered(
        &request(coded_field(0x41, "run%2Fa.sock"), &format!("/{long}?a=\"<\"")),
        &request(field(0x41, "run-2Fa.sock"), &format!("/{long}?a=%22%3C%22")),
    );
}

#[test]
fn repairs_a_field_with_a_literal_name() {
    let request = |value| {
        let mut block = field(0x40, ":authority");
        append_string(&mut block, value);
        frame(HEADERS, 0, &block)
    };
    assert_filtered(&request(b"a%2Fb"), &request(b"a-2Fb"));
}

#[test]
fn keeps_valid_requests_and_paths_in_the_table() {
    for block in
        [coded_field(0x41, "[fe80::1%25a]:80"), coded_field(4, "/?a=%22"), field(0x44, "/?\"")]
    {
        let request = frame(HEADERS, 0, &block);
        assert_filtered(&request, &request);
    }
}
