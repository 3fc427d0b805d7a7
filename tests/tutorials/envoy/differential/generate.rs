//! Generates rules and requests from small sets of parts, so that they often meet.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use lictor_api::mesh::v1;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

use crate::rig::jwt::TokenIssuer;

pub(super) const CALLERS: [&str; 3] = ["web", "jobs.prod", "web.test"];
/// They share an issuer and a key, and each one's name is its audience.
pub(super) const PROVIDERS: [&str; 3] = ["orders", "reports", "browser"];
const SOURCES: [&str; 6] = ["web", "jobs.prod", "*.prod", "*.test", "*.default", "*"];
const LITERALS: [&str; 8] = ["/", "/a", "/a/", "/a/b", "/b", "/a/x@y", "/é", "/a b"];
const EXPRESSIONS: [&str; 10] = [
    "/a/.*",
    "/[ab]/.+",
    "/a/[^/]+",
    "/[^/]+/b",
    "(?i)/A(/.*)?",
    ".*@.*",
    "/é(/.+)?",
    r"/\w{1,1024}",
    "/a b|/b",
    r".*\bb",
];
const SEGMENTS: [&str; 12] =
    ["a", "a", "a", "a", "b", "b", "b", "A", "x@y", "x%40y", "%C3%A9", "a%20b"];
const ODD_SEGMENTS: [&str; 9] =
    ["", "a;v", "a%2Fb", "..", "%2e%2e", "..%2Fb", "%61", "b%3Bv", "a%5cb"];
const VALUES: [&str; 5] = ["red", "RED", "blue", "redder", "bléu"];

#[derive(Debug, Clone, PartialEq)]
struct Token {
    /// Whether it is in a location of the provider `browser`.
    is_of_browser: bool,
    audiences: Vec<&'static str>,
    role: &'static str,
    is_valid: bool,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) method: &'static str,
    pub(super) target: String,
    pub(super) headers: Vec<(&'static str, String)>,
    tokens: Vec<Token>,
    has_odd_path: bool,
}

impl Request {
    pub(super) fn get(target: &str) -> Self {
        Self {
            method: "GET",
            target: target.to_owned(),
            headers: Vec::new(),
            tokens: Vec::new(),
            has_odd_path: false,
        }
    }

    pub(super) fn head(&self) -> http::request::Parts {
        let start = http::Request::builder().method(self.method).uri(&self.target);
        let request =
            self.headers.iter().fold(start, |it, (name, value)| it.header(*name, value.as_bytes()));
        request.body(()).unwrap().into_parts().0
    }

    pub(super) fn meets(&self, requirement: &v1::JwtRequirement) -> bool {
        requirement
            .providers
            .iter()
            .any(|it| self.is_valid_for(&it.name, it.claims.first().map(|it| &*it.value)))
    }

    fn is_valid_for(&self, provider: &str, role: Option<&str>) -> bool {
        let mut tokens =
            self.tokens.iter().filter(|it| it.is_of_browser == (provider == "browser")).peekable();
        tokens.peek().is_some()
            && tokens.all(|it| {
                it.is_valid
                    && it.audiences.contains(&provider)
                    && role.is_none_or(|role| role == it.role)
            })
    }

    pub(super) fn is_valid_for_several_providers(&self) -> bool {
        PROVIDERS.iter().filter(|it| self.is_valid_for(it, None)).count() > 1
    }

    pub(super) fn has_repeated_header(&self) -> bool {
        let headers = self.head().headers;
        headers.len() > headers.keys_len()
    }

    pub(super) fn has_escape_for_word_boundary(&self, rules: &Value) -> bool {
        self.target.contains('%') && rules.to_string().contains(r"\b")
    }

    pub(super) fn has_listed_difference(&self) -> bool {
        let is_ascii = self.headers.iter().all(|it| it.1.is_ascii());
        self.has_odd_path || !is_ascii || self.has_repeated_header()
    }
}

pub(super) struct Generator {
    random: StdRng,
    issuer: TokenIssuer,
}

impl Generator {
    pub(super) fn new() -> Self {
        Self { random: StdRng::seed_from_u64(0), issuer: TokenIssuer::generate() }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).unwrap()
    }

    fn one_in(&mut self, count: u32) -> bool {
        self.random.random_ratio(1, count)
    }

    pub(super) fn provider(&self, name: &str) -> Value {
        let keys =
            json!({ "Local": { "JWKS": STANDARD.encode(self.issuer.key_set().to_string()) } });
        let forwarding =
            json!({ "HeaderName": "x-user-claims", "PadForwardPayloadHeader": name == "orders" });
        let mut entry = json!({ "Issuer": "login", "Audiences": [name], "JSONWebKeySet": keys, "Forwarding": forwarding });
        if name == "browser" {
            let header = json!({ "Name": "X-Token", "ValuePrefix": "id=", "Forward": true });
            entry["Locations"] = json!([{ "Cookie": { "Name": "session" } }, { "Header": header }]);
        }
        entry
    }

    /// Returns an entry, and a request that the caller `probe` may send only with this entry.
    pub(super) fn intentions(&mut self, seed: u64) -> (Value, Request) {
        self.random = StdRng::seed_from_u64(seed);
        let mut probe = Request::get(&format!("/{seed}"));
        let any_token = json!({ "Providers": PROVIDERS.map(|it| json!({ "Name": it })) });
        let mut sources = vec![json!({ "Name": "probe", "Permissions": [
            { "Action": "allow", "HTTP": { "PathExact": probe.target }, "JWT": any_token },
            { "Action": "deny", "HTTP": { "PathPrefix": "/" } },
        ]})];
        let token =
            self.issuer.sign(&json!({ "iss": "login", "aud": PROVIDERS, "roles": "staff" }));
        probe.headers = vec![
            ("authorization", format!("Bearer {token}")),
            ("cookie", format!("session={token}")),
        ];
        for name in SOURCES {
            match self.pick(&["", "", "", "", "allow", "deny", "http", "http", "http", "http"]) {
                "" => {}
                "http" => sources.push(json!({ "Name": name, "Permissions": self.permissions() })),
                action => sources.push(json!({ "Name": name, "Action": action })),
            }
        }
        let mut entry = json!({ "Sources": sources });
        if self.one_in(8) {
            entry["JWT"] = self.requirement();
        }
        (entry, probe)
    }

    fn permissions(&mut self) -> Vec<Value> {
        let mut all = Vec::new();
        for _ in 0..self.pick(&[1, 2, 3, 5]) {
            let action = self.pick(&["allow", "allow", "deny"]);
            let mut permission = json!({ "Action": action, "HTTP": self.conditions(true) });
            if action == "allow" && self.one_in(3) {
                permission["JWT"] = self.requirement();
            }
            all.push(permission);
        }
        all.extend(
            self.one_in(2).then(|| json!({ "Action": "deny", "HTTP": { "PathPrefix": "/" } })),
        );
        all
    }

    fn requirement(&mut self) -> Value {
        let claims =
            Vec::from_iter(self.one_in(2).then(|| json!({ "Path": ["roles"], "Value": "staff" })));
        json!({ "Providers": [{ "Name": self.pick(&PROVIDERS), "VerifyClaims": claims }] })
    }

    fn conditions(&mut self, is_permission: bool) -> Value {
        let mut conditions =
            match self.pick(&["PathExact", "PathPrefix", "PathRegex", "PathRegex", ""]) {
                "" => json!({}),
                "PathRegex" => json!({ "PathRegex": self.pick(&EXPRESSIONS) }),
                key => json!({ key: self.pick(&LITERALS) }),
            };
        if conditions == json!({}) || self.one_in(4) {
            let mut header = match self.pick(
                &["Exact", "Prefix", "Suffix", "Regex", "Present", "Contains"]
                    [..5 + usize::from(is_permission)],
            ) {
                "Present" => json!({ "Present": true }),
                "Regex" => json!({ "Regex": self.pick(&["r.d", "bl.*", "(?i).*D"]) }),
                key if is_permission => {
                    json!({ key: self.pick(&VALUES), "IgnoreCase": self.one_in(2) })
                }
                key => json!({ key: self.pick(&VALUES) }),
            };
            (header["Name"], header["Invert"]) = (json!("X-Color"), json!(self.one_in(3)));
            conditions["Header"] = json!([header]);
        }
        if self.one_in(5) {
            conditions["Methods"] = json!([self.pick(&["GET", "DELETE"])]);
        }
        conditions
    }

    /// The last route matches every request. Each one names its seed and position in a header.
    pub(super) fn routes(&mut self, seed: u64) -> Vec<Value> {
        self.random = StdRng::seed_from_u64(seed);
        let route = |position| {
            let set = json!({ "x-route": format!("{seed}/{position}"), "x-line": "%REQ(:method)% %REQ(x-color?:path)%" });
            let (mut http, mut destination) =
                (self.conditions(false), json!({ "RequestHeaders": { "Set": set } }));
            if position == 6 {
                http = json!({ "PathPrefix": "/" });
            } else if self.one_in(5) {
                http["QueryParam"] = json!([{ "Name": "q", self.pick(&["Exact", "Regex"]): "1" }]);
            } else if http.get("PathPrefix").is_some() {
                (http["CaseInsensitive"], destination["PrefixRewrite"]) =
                    (json!(self.one_in(2)), json!("/new/"));
            }
            json!({ "Match": { "HTTP": http }, "Destination": destination })
        };
        (0..=6).map(route).collect()
    }

    pub(super) fn request(&mut self) -> Request {
        let mut request =
            Request { method: self.pick(&["GET", "GET", "DELETE"]), ..Request::get("") };
        for _ in 0..self.pick(&[1, 2, 2, 3]) {
            let is_odd = self.one_in(8);
            request.target.extend(["/", self.pick(if is_odd { &ODD_SEGMENTS } else { &SEGMENTS })]);
            request.has_odd_path |= is_odd;
        }
        request.target.push_str(self.pick(&["", "", "?q=1", "?p&q=2"]));
        for _ in 0..self.pick(&[0, 1, 1, 1, 2]) {
            request.headers.push(("x-color", self.pick(&VALUES).to_owned()));
        }
        request.headers.push((self.pick(&["x-user-claims", "x_user-claims"]), "forged".to_owned()));
        for _ in 0..self.pick(&[0, 1, 1, 1, 2]) {
            self.add_token(&mut request);
        }
        request
    }

    fn add_token(&mut self, request: &mut Request) {
        let place = self.pick(&["authorization", "authorization", "query", "cookie", "x-token"]);
        if place == "query" && request.target.contains("access_token")
            || place == "cookie" && request.head().headers.contains_key(place)
        {
            return;
        }
        let token = Token {
            is_of_browser: matches!(place, "cookie" | "x-token"),
            audiences: PROVIDERS.into_iter().filter(|_| !self.one_in(3)).collect(),
            role: self.pick(&["staff", "staff", "guest"]),
            is_valid: !self.one_in(5),
        };
        let claims = json!({ "iss": "login", "aud": token.audiences, "roles": [token.role] });
        let text = if token.is_valid {
            self.issuer.sign(&claims)
        } else {
            TokenIssuer::generate().sign(&claims)
        };
        let separator = if request.target.contains('?') { "&" } else { "?" };
        match place {
            "query" => request.target.extend([separator, "access_token=", &text]),
            "cookie" => request.headers.push((place, format!("theme=dark; session=\"{text}\""))),
            "x-token" => request.headers.push((place, format!("v=1, ID=\"{text}\""))),
            _ => request
                .headers
                .push((place, format!("{} {text}", self.pick(&["Bearer", "bearer"])))),
        }
        request.tokens.push(token);
    }
}
