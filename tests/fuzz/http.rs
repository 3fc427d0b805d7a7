//! Fuzz targets for HTTP query strings and filter expressions.

use std::sync::LazyLock;

use bytes::Bytes;
use http::{Method, Uri};
use lictor_api::types::health::CheckServiceNode;
use lictor_filter::Filter;
use lictor_http::{Peer, Request, RequestExt};

type QueryPairs = Vec<(String, String)>;

fn build_get_request(uri: &str) -> Option<Request> {
    let uri: Uri = uri.parse().ok()?;
    let (head, ()) =
        http::Request::builder().method(Method::GET).uri(uri).body(()).ok()?.into_parts();
    Request::new(head, Bytes::new(), Peer::Unix).ok()
}

fn parse_query_string(query: &str) -> QueryPairs {
    form_urlencoded::parse(query.as_bytes()).into_owned().collect()
}

fn query_pairs(request: &Request) -> QueryPairs {
    request.query().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Checks that lictor parses a request's query string to the same key-value pairs as the
/// `form_urlencoded` crate. Also checks that forwarding the request preserves these pairs.
pub(crate) fn check_query_string_parser(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let Some(mut request) =
        build_get_request(&text).filter(|request| request.path().starts_with('/'))
    else {
        return;
    };
    assert_eq!(query_pairs(&request), parse_query_string(request.raw_query()));
    // The following accessors may return errors, but must not panic.
    let _options = request.options();
    let _index = request.number("index");
    let _caller = (request.datacenter().is_some(), request.token().is_some());
    let _tail = request.strip("/v1/kv/").is_ok();
    let mut sorted = query_pairs(&request);
    sorted.retain(|(key, _)| key != "token");
    sorted.sort_by(|a, b| a.0.cmp(&b.0));
    assert_eq!(parse_query_string(&request.encoded_query()), sorted);
    request.fill_in_agent("n&d=e +%ä");
    assert_eq!(
        query_pairs(&request),
        parse_query_string(request.raw_query()),
        "{}",
        request.raw_query()
    );
    assert!(request.params("near").all(|near| near != "_agent"));
    let again = self::build_get_request(request.uri()).expect("the forwarded URI is valid");
    assert_eq!((query_pairs(&again), again.path()), (query_pairs(&request), request.path()));
}

static SAMPLE_NODES: LazyLock<[CheckServiceNode; 2]> = LazyLock::new(|| {
    let row = serde_json::from_value(serde_json::json!({
        "Node": {"Node": "foo", "Meta": {"os": "linux"}},
        "Service": {"Service": "web", "Tags": ["v1"], "Port": 80},
        "Checks": [{"Status": "warning"}, {"Status": "passing"}]
    }));
    [row.expect("the fixture is valid"), CheckServiceNode::default()]
});

fn match_sample_nodes(filter: &Filter) -> [bool; 2] {
    [&SAMPLE_NODES[0], &SAMPLE_NODES[1]].map(|row| filter.passes(row).expect("rows are JSON"))
}

/// Checks that a filter expression gives the same result when parenthesized or combined with
/// itself, and the opposite result when negated.
pub(crate) fn check_filter_expression(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let parse = |text: &str| Filter::parse::<CheckServiceNode>(text);
    let Ok(filter) = parse(&text) else { return };
    let plain = match_sample_nodes(&filter);
    if filter.is_empty() {
        return assert_eq!(plain, [true, true]);
    }
    for same in
        [format!("({text})"), format!("({text}) and ({text})"), format!("({text})or({text})")]
    {
        match parse(&same) {
            Ok(filter) => assert_eq!(match_sample_nodes(&filter), plain, "{same}"),
            Err(error) => assert!(error.to_string().contains("nested"), "{same}: {error}"),
        }
    }
    match parse(&format!("not ({text})")) {
        Ok(filter) => assert_eq!(match_sample_nodes(&filter), plain.map(|passes| !passes)),
        Err(error) => assert!(error.to_string().contains("nested"), "{error}"),
    }
}

/// The result is the end of a whole message, wherever the network has split the stream.
pub(crate) fn check_grpc_framing(input: &[u8]) {
    use lictor_http::skip_grpc_messages;
    let end = skip_grpc_messages(input, 0);
    assert_eq!(
        (0..=input.len()).fold(0, |start, length| skip_grpc_messages(&input[..length], start)),
        end
    );
    let length = u32::try_from(input.len()).expect("the input is small").to_be_bytes();
    let continued = [&input[..end], &[0], &length, input].concat();
    assert_eq!(skip_grpc_messages(&continued, 0), continued.len());
    assert_eq!(skip_grpc_messages(&continued[..continued.len() - 1], 0), end);
}
