//! Fuzz targets for the rules that a sidecar applies to HTTP requests.

use http::{Request, Version, header::COOKIE, request::Parts, uri::PathAndQuery};
use lictor_api::mesh::v1::{self, text_match::Comparison};
use lictor_rules::{
    HeaderEditor, MatchList, NormalizationError, Permissions, TextMatcher, Variables, cookie,
    normalize_request, query_parameter,
};

fn request_for(target: &[u8]) -> Option<Parts> {
    let target = PathAndQuery::try_from(target).ok()?;
    Some(Request::get(target).body(()).ok()?.into_parts().0)
}

/// Normalization keeps the query, leaves no dot segment and is idempotent.
pub(crate) fn check_path_normalization(input: &[u8]) {
    for (escaped_slashes, merge_slashes) in [(0, false), (0, true), (2, false), (3, true)] {
        let settings =
            v1::RequestNormalization { escaped_slashes, merge_slashes, ..Default::default() };
        let Some(mut request) = request_for(input) else { return };
        let query = request.uri.query().map(str::to_owned);
        match normalize_request(&mut request, &settings) {
            Ok(()) => {}
            Err(NormalizationError::Redirect(location)) => {
                assert!(location.starts_with('/') && !location.starts_with("//"));
                continue;
            }
            Err(NormalizationError::Rejected(_)) => continue,
        }
        let normalized = request.uri.clone();
        assert_eq!(normalized.query(), query.as_deref());
        for segment in normalized.path().split(['/', '\\']) {
            let decoded = segment.to_ascii_lowercase().replace("%2e", ".");
            assert!(decoded != "." && decoded != "..");
        }
        assert_eq!(normalize_request(&mut request, &settings), Ok(()));
        assert_eq!(request.uri, normalized);
    }
}

/// A query parameter or cookie never includes the one that follows it.
pub(crate) fn check_request_fields(input: &[u8]) {
    if let Some(request) = request_for(&[b"/?".as_slice(), input].concat()) {
        assert!(query_parameter(&request, "a").is_none_or(|value| !value.contains('&')));
    }
    if let Ok(request) = Request::builder().header(COOKIE, input).body(()) {
        assert!(cookie(request.headers(), "a").is_none_or(|value| !value.contains(';')));
    }
}

/// Any text is a valid template once its percent signs are doubled, and then stands for itself.
pub(crate) fn check_header_template(input: &[u8]) {
    let render = |value: String| {
        let set = vec![v1::Header { name: "x".to_owned(), value }];
        let changes = v1::HeaderChanges { set, ..Default::default() };
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], 80));
        let variables = Variables {
            direct_remote: None,
            remote: address,
            local: address,
            version: Version::HTTP_11,
            start_time: std::time::Duration::ZERO,
        };
        let mut headers = http::HeaderMap::new();
        HeaderEditor::compile(Some(&changes)).ok()?.edit_response(
            &mut headers,
            &http::Request::new(()).into_parts().0,
            &variables,
        );
        Some(headers.get("x").map(|value| value.as_bytes().to_vec()).unwrap_or_default())
    };
    let text = String::from_utf8_lossy(input);
    assert!(render(text.to_string()).is_none_or(|value| !value.contains(&b'\n')));
    if text.len() < 8_000 && !text.contains(char::is_control) {
        assert_eq!(render(text.replace('%', "%%")).as_deref(), Some(text.trim_ascii().as_bytes()));
    }
}

/// The index of a list finds a regular expression exactly if a linear search does. The input is
/// an expression and a path, separated by a line break.
pub(crate) fn check_path_expression(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (source, target) = text.split_once('\n').unwrap_or((&*text, "/"));
    let path_rule =
        |comparison: Comparison| v1::TextMatch { comparison: Some(comparison), ignore_case: false };
    let expression = path_rule(Comparison::Regex(source.to_owned()));
    let Some(request) = request_for(target.as_bytes()) else { return };
    let Ok(matcher) = TextMatcher::compile(&expression) else { return };
    // A short list would not use its index.
    let mut paths = vec![path_rule(Comparison::Exact("never".to_owned())); 8];
    paths.push(expression);
    let rules: Vec<_> = paths
        .into_iter()
        .map(|it| v1::HttpMatch { path: Some(it), ..Default::default() })
        .collect();
    let list = MatchList::compile(rules.iter().map(Some)).expect("the expression is valid");
    let alone = MatchList::compile([rules.last()]).expect("the expression is valid");
    let is_match = alone.first_match(&request).is_some();
    assert!(is_match || !matcher.matches(request.uri.path().as_bytes()));
    assert_eq!(list.first_match(&request), is_match.then_some(8));
}

/// A deny rule for a path is invalid, or it stops a request for the same path.
pub(crate) fn check_denied_path(input: &[u8]) {
    let Ok(path) = String::from_utf8([b"/".as_slice(), input].concat()) else { return };
    let Some(mut request) = request_for(path.as_bytes()) else { return };
    let path = v1::TextMatch { comparison: Some(Comparison::Exact(path)), ignore_case: false };
    let condition = v1::HttpMatch { path: Some(path), ..Default::default() };
    let deny = v1::Permission { allow: false, r#match: Some(condition), jwt: None };
    let intention = v1::HttpIntention { permissions: vec![deny], otherwise_allow: true, jwt: None };
    let Ok(permissions) = Permissions::compile(&intention) else { return };
    let settings = v1::RequestNormalization::default();
    if normalize_request(&mut request, &settings).is_ok() {
        assert!(permissions.decide(&request, &settings).is_ok_and(|verdict| !verdict.allow));
    }
}
