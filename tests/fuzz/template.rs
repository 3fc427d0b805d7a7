//! Fuzz targets for the templates of `lictor template` and for address templates.

use std::sync::OnceLock;

use lictor_template::{
    InterfaceAddress, Kind, Query, Rendering, Source, Template, Value, bytes_to_text,
    render_address_template, text_to_bytes,
};

/// A mock agent that returns the same instances for every service, and no other data.
struct MockAgent;

const INSTANCES: &[u8] = br#"[
    {"Service": {"Service": "web", "Address": "192.0.2.1", "Port": 80, "Tags": ["a", "b"]}},
    {"Service": {"Service": "web", "Address": "192.0.2.2", "Port": 81, "Meta": {"weight": "1"}}}
]"#;

impl Source for MockAgent {
    fn query_result(&self, query: &Query) -> Option<&Value> {
        static RESULT: OnceLock<Value> = OnceLock::new();
        // The result is stored once, so it must not depend on the query's health states.
        let is_passing_only = query.request().1.contains(&("passing", ""));
        let read = || query.read(INSTANCES).expect("the instances are valid");
        (query.kind == Kind::Service && is_passing_only).then(|| RESULT.get_or_init(read))
    }

    fn variable(&self, name: &str) -> Option<String> {
        Some(name.to_owned())
    }

    fn now(&self) -> i64 {
        0
    }
}

fn render_template(text: &str) -> Option<Rendering> {
    Some(Template::parse(text, ("{{", "}}")).ok()?.render(&MockAgent, false))
}

/// Checks that wrapping a template in an `if` block does not change its output or its error.
pub(crate) fn check_template_rendering(input: &[u8]) {
    let text = bytes_to_text(input);
    assert_eq!(*text_to_bytes(&text), *input);
    let Some(alone) = render_template(&text) else { return };
    let Some(inside) = render_template(&format!("{{{{if true}}}}({text}){{{{end}}}}")) else {
        // Wrapping the template in an `if` block may exceed the parser's nesting limit. That can
        // only happen if the template has blocks of its own, so the template must contain `{{`.
        assert!(text.contains("{{"), "{text:?} fails to parse inside a block");
        return;
    };
    let is_at_a_limit = |rendering: &Rendering| {
        rendering.text.as_ref().is_err_and(|error| error.message.contains("more than"))
    };
    if is_at_a_limit(&alone) || is_at_a_limit(&inside) {
        return;
    }
    assert_eq!(inside.text, alone.text.map(|text| format!("({text})")));
    assert_eq!((inside.used, inside.missing), (alone.used, alone.missing));
}

/// A source that returns the same result for every query.
struct OneResult(Value);

impl Source for OneResult {
    fn query_result(&self, _: &Query) -> Option<&Value> {
        Some(&self.0)
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }

    fn now(&self) -> i64 {
        0
    }
}

/// Checks that the data of a secret keeps its values, with each number in its place.
pub(crate) fn check_secret_decoding(input: &[u8]) {
    let secret = Value::secret(input, true);
    let Ok(expected) = serde_json::from_slice::<serde_json::Map<_, _>>(input) else { return };
    // The last code points stand for raw bytes in templates.
    let has_reserved_text =
        serde_json::to_string(&expected).is_ok_and(|it| it.bytes().any(|b| b == 0xF4));
    if expected.is_empty() || has_reserved_text {
        return;
    }
    let template = Template::parse("{{(secret `a`).Data | toJSON}}", ("{{", "}}"));
    let source = OneResult(secret.expect("the input is JSON"));
    let text = template.expect("the template is valid").render(&source, false).text;
    let printed = serde_json::from_str(&text.expect("the data can be encoded"));
    assert_eq!(printed.ok(), Some(expected));
}

/// Checks that text in front of an address template does not change its output or its error.
pub(crate) fn check_address_template(input: &[u8]) {
    let networks = [("127.0.0.1", 8), ("10.1.2.3", 32), ("0.0.0.0", 0), ("fd00::5", 64), ("::", 0)];
    let addresses = networks.map(|(ip, prefix)| InterfaceAddress {
        ip: ip.parse().expect("a literal address"),
        prefix,
        name: format!("eth{prefix}"),
        index: prefix,
        flags: vec!["up".to_owned()],
        is_default: prefix == 32,
    });
    let text = bytes_to_text(input);
    let alone = render_address_template(&text, &addresses);
    let prefixed = render_address_template(&format!("<{text}"), &addresses);
    if !prefixed.as_ref().is_err_and(|error| error.message.contains("more than")) {
        assert_eq!(prefixed, alone.map(|output| format!("<{output}")));
    }
}
