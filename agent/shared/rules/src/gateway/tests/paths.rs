use super::*;

fn first_match(routes: &[v1::GatewayRoute], request: &str) -> Option<usize> {
    RouteMatches::compile(routes).unwrap().first_match(&parse_request(request))
}

fn rewrite(route: &v1::GatewayRoute, change: &v1::PathChange, target: &str) -> Option<String> {
    let change = PathChange::compile(change, Some(route)).unwrap();
    change.apply(&target.parse().unwrap()).ok().map(|target| target.to_string())
}

#[test]
fn segment_prefix_matches_only_whole_segments() {
    for prefix in ["/shop", "/shop/"] {
        let routes = [segment_route(prefix), prefix_route("/shop"), segment_route("/")];
        for (path, expected) in [
            ("/shop", 0),
            ("/shop/", 0),
            ("/shop?a=1", 0),
            ("/shop/cart", 0),
            ("/shopping", 1),
            ("/shop%2Fcart", 1),
            ("/Shop", 2),
            ("/", 2),
        ] {
            assert_eq!(first_match(&routes, &format!("GET {path}")), Some(expected), "{path}");
        }
    }
}

#[test]
fn segment_prefix_keeps_the_other_conditions() {
    let mut routes = [segment_route("/shop"), v1::GatewayRoute::default()];
    routes[0].r#match.as_mut().unwrap().methods = strings(&["PUT"]);
    for (request, expected) in
        [("PUT /shop", 0), ("PUT /shop/a", 0), ("GET /shop", 1), ("GET /shop/a", 1)]
    {
        assert_eq!(first_match(&routes, request), Some(expected), "{request}");
    }
    assert_eq!(first_match(&routes[..1], "GET /shop"), None);
}

#[test]
fn ambiguous_path_matches_the_route_of_each_reading() {
    let routes = [segment_route("/admin"), prefix_route("/")];
    let (matches, settings) = (RouteMatches::compile(&routes).unwrap(), Default::default());
    let others = |text| Vec::from_iter(matches.other_matches(&parse_request(text), &settings));
    assert_eq!(others("GET //admin"), [0]);
    assert!(others("GET /shop").is_empty());
}

#[test]
fn rewrite_replaces_the_matched_prefix_and_keeps_the_query() {
    for (route, replacement, target, expected) in [
        (segment_route("/foo"), "/xyz", "/foo/bar?a=/foo", "/xyz/bar?a=/foo"),
        (segment_route("/foo"), "/xyz/", "/foo/bar", "/xyz/bar"),
        (segment_route("/foo/"), "/xyz", "/foo/bar", "/xyz/bar"),
        (segment_route("/foo/"), "/xyz", "/foo", "/xyz"),
        (segment_route("/foo"), "/xyz", "/foo/", "/xyz/"),
        (segment_route("/foo"), "/", "/foo/bar", "/bar"),
        (segment_route("/foo"), "/", "/foo", "/"),
        (segment_route("/"), "/xyz", "/bar", "/xyz/bar"),
        (prefix_route("/foo/"), "/xyz", "/foo/bar", "/xyz/bar"),
        (prefix_route("/foo"), "/xyz", "/foobar", "/xyzbar"),
        (prefix_route("/a:b"), "/xyz", "/a%3Ab/c%20d", "/xyz/c%20d"),
        (v1::GatewayRoute::default(), "/xyz", "/bar", "/xyz/bar"),
        (route_for(Comparison::Exact, "/foo"), "/xyz", "/foo?a", "/xyz?a"),
        (route_for(Comparison::Regex, "/f.*"), "/xyz", "/foo/bar", "/xyz"),
    ] {
        let changed = rewrite(&route, &replace_prefix(replacement), target);
        assert_eq!(changed.as_deref(), Some(expected), "{replacement} {target}");
    }
    let whole = v1::PathChange { replaces_whole_path: true, ..replace_prefix("/xyz") };
    assert_eq!(rewrite(&prefix_route("/foo"), &whole, "/foo/bar?a").as_deref(), Some("/xyz?a"));
}

#[test]
fn rewrite_never_leaves_its_replacement() {
    let (route, change) = (prefix_route("/public"), replace_prefix("/static/"));
    for target in ["/public../admin", "/public..", "/public..;a/admin", "/public..%2Fadmin"] {
        assert_eq!(rewrite(&route, &change, target), None, "{target}");
    }
    assert_eq!(rewrite(&route, &change, "/public..a?/..").as_deref(), Some("/static/..a?/.."));
}

#[test]
fn rewrite_fails_if_the_path_gets_too_long() {
    let (change, target) = (replace_prefix(&"/a".repeat(20_000)), "/b".repeat(20_000));
    assert_eq!(rewrite(&prefix_route("/"), &change, &target), None);
}

#[test]
fn replacement_must_be_a_plain_path() {
    for replacement in ["", "v2", "/a?b", "/a#b", "/a b", "/a/../b", "/a/.", "/a\n"] {
        let message = PathChange::compile(&replace_prefix(replacement), None).unwrap_err().0;
        assert!(message.contains(&format!("{replacement:?}")), "{message}");
    }
}
