//! Fuzz targets for Kubernetes input: annotations, probes, the Corefile and application metrics.

use lictor_injection::probes::{self, RelaySettings};
use lictor_operator_base::annotations::{self, Pairs};
use lictor_operator_base::corefile::{self, Forward, Texts};
use serde_json::json;

const ANNOTATION_NAME: &str = "connect-service";

/// Checks that the operator's and the sidecar's annotation parsers both return the value that a pod
/// annotation was set to. Also checks that service tags can be encoded and parsed back unchanged.
pub(crate) fn check_annotation_parsers(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let pairs: Pairs = text
        .lines()
        .filter_map(|line| line.split_once('='))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();
    let one = |prefix: &str| pairs.get(&format!("{prefix}{ANNOTATION_NAME}")).map(String::as_str);
    let set = one("lictor.dev/").or_else(|| one("consul.hashicorp.com/"));
    // The operator treats an empty annotation as unset. The sidecar's parser returns the empty
    // value, and its callers decide what that means.
    let given = |value: &&str| !value.is_empty();
    assert_eq!(annotations::get(&pairs, ANNOTATION_NAME), set.filter(given));
    let differ = annotations::conflicts(&pairs).len();
    assert!(differ <= pairs.len() / 2);
    for (rest, value) in annotations::starting_with(&pairs, "connect-") {
        let read = annotations::get(&pairs, &format!("connect-{rest}"));
        assert_eq!(read, Some(value).filter(given));
    }
    // The sidecar reads pod annotations from a downward API file. Build that file as kubelet would.
    let file: String =
        pairs.iter().map(|(key, value)| format!("{key}={}\n", quote_like_go(value))).collect();
    assert_eq!(
        lictor_sidecar::annotations::value(&file, ANNOTATION_NAME).as_deref(),
        set,
        "{file}"
    );
    if let Some(raw) = lictor_sidecar::annotations::value(&text, ANNOTATION_NAME) {
        assert!(raw.len() <= 3 * text.len());
    }
    let tags = annotations::parse_tags(&text, "web-0");
    assert!(tags.iter().all(|tag| !tag.is_empty() && tag.trim() == tag));
    // Tags are joined with commas. A tag that ends in a backslash cannot be encoded, because the
    // backslash would escape the following comma.
    if tags.iter().all(|tag| !tag.ends_with('\\')) {
        let written: Vec<String> = tags.iter().map(|tag| tag.replace(',', "\\,")).collect();
        assert_eq!(annotations::parse_tags(&written.join(","), "web-0"), tags);
    }
}

/// Quotes a string as kubelet does, with the rules of Go's `strconv.Quote`.
fn quote_like_go(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\x07' => out.push_str("\\a"),
            '\x08' => out.push_str("\\b"),
            '\x0c' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\x0b' => out.push_str("\\v"),
            ' '..='~' => out.push(c),
            c if u32::from(c) < 0x80 => out.push_str(&format!("\\x{:02x}", u32::from(c))),
            c if c.is_alphanumeric() => out.push(c),
            c if u32::from(c) < 0x10000 => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => out.push_str(&format!("\\U{:08x}", u32::from(c))),
        }
    }
    out.push('"');
    out
}

/// Checks that any probe path gives a valid request target, which the sidecar's variables carry
/// unchanged. A second injection must not change the target.
pub(crate) fn check_probe_relay(input: &[u8]) {
    let path = String::from_utf8_lossy(&input[..input.len().min(4096)]);
    let container = json!({"livenessProbe": {"httpGet": {"port": 80, "path": path}}});
    let mut pod = json!({"spec": {"containers": [container]}});
    let relays = probes::redirect(&mut pod, &RelaySettings::default());
    let target = pod["spec"]["containers"][0]["livenessProbe"]["httpGet"]["path"].as_str();
    let target = target.expect("the probe has a path");
    assert_eq!(target.parse::<http::uri::PathAndQuery>().expect("the target is valid"), target);
    let variables = probes::variables(&relays);
    let [(_, exposed), (_, json)] = &variables[..] else { panic!("{variables:?}") };
    assert!(!exposed.contains([',', '$']) && !json.contains('$'), "{variables:?}");
    exposed.parse::<lictor_sidecar::pod::Exposed>().expect("the sidecar accepts the relay");
    let read = probes::existing_relays(|_| Some(json));
    probes::restore(&mut pod, &read);
    assert_eq!(probes::redirect(&mut pod, &RelaySettings::default()), relays);
    assert!(probes::existing_relays(|_| Some(&path)).len() <= path.len());
}

/// Checks that the sidecar's conversion of application metrics produces valid Prometheus text.
/// Converting the output a second time must not drop or change anything.
pub(crate) fn check_metrics_conversion(input: &[u8]) {
    use lictor_sidecar_telemetry::metrics::exposition::append;
    let (mut once, mut twice) = (String::new(), String::new());
    append(&mut once, &String::from_utf8_lossy(input), false);
    assert_eq!(append(&mut twice, &once, false), 0, "{once}");
    assert_eq!(once, twice);
}

/// Checks that editing a CoreDNS Corefile is idempotent and changes only the block that lictor
/// manages. Removing that block must never fail on a Corefile that does not have it.
pub(crate) fn check_corefile_editing(input: &[u8]) {
    let text = String::from_utf8_lossy(input).into_owned();
    let before = Texts { corefile: text.clone(), ..Texts::default() };
    match corefile::edit(&before, None) {
        Ok(without) => assert!(without.corefile.len() <= text.len()),
        Err(error) => assert!(text.contains("lictor"), "{error}"),
    }
    let wanted = Forward { domain: "consul".to_owned(), address: "10.96.0.53".to_owned() };
    let Ok(with) = corefile::edit(&before, Some(&wanted)) else { return };
    assert_eq!(corefile::edit(&with, Some(&wanted)).as_ref(), Ok(&with), "editing twice");
    let without = corefile::edit(&with, None).expect("the edited Corefile parses");
    // Adding lictor's DNS forwarding block and then removing it must restore the original Corefile.
    // This does not hold if the original already has a block for the `consul` domain, because
    // lictor replaces such a block. Inputs that mention `consul` or `lictor` are therefore not
    // checked. The search ignores carriage returns, as CoreDNS does.
    let names = text.replace('\r', "").to_ascii_lowercase();
    if !names.contains("consul") && !names.contains("lictor") {
        let is_open = with.corefile != text && !text.is_empty() && !text.ends_with('\n');
        let line = if is_open { "\n" } else { "" };
        assert_eq!(without.corefile, format!("{text}{line}"));
    }
}
