//! Generates random config entry requests from the field descriptions.

use serde_json::{Map, Value, json};

use crate::types::config_entry::kinds::{Field, Kind, Type};

/// A seeded xorshift generator, so that a failure can be reproduced.
pub(super) struct Random {
    state: u64,
    /// The probability that a field is present, in percent.
    density: usize,
    /// The probability that a value has a random type, in percent.
    noise: usize,
}

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self { state: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1, density: 0, noise: 0 }
    }

    /// Returns a random number that is less than `limit`.
    fn below(&mut self, limit: usize) -> usize {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        (self.state >> 33) as usize % limit
    }

    fn pick<T: Clone>(&mut self, options: &[T]) -> T {
        options[self.below(options.len())].clone()
    }

    /// Returns a request for an entry. It may be invalid.
    pub(super) fn entry(&mut self, kind: &Kind) -> Value {
        (self.density, self.noise) = (self.pick(&[15, 30, 50, 80]), self.pick(&[0, 0, 0, 4]));
        let name = match kind.name {
            "exported-services" => "default",
            "mesh" | "proxy-defaults" => "",
            _ => self.pick(&["a", "a", "b", "b", "c", "C", "*", ""]),
        };
        let mut entry = self.object(kind.fields);
        entry.insert(self.spell("Kind"), kind.name.into());
        entry.insert(self.spell("Name"), name.into());
        entry.insert(self.spell("Meta"), self.value("Meta", &Type::Map(&Type::Text(""))));
        entry.into()
    }

    /// Returns `key` in a randomly chosen spelling that the parser accepts.
    fn spell(&mut self, key: &str) -> String {
        match self.below(8) {
            0 => key.to_lowercase(),
            1 => key.to_uppercase(),
            2 => key.chars().flat_map(|letter| [letter, '_']).collect(),
            _ => key.to_owned(),
        }
    }

    fn object(&mut self, fields: &[Field]) -> Map<String, Value> {
        let mut members = Vec::new();
        for field in fields {
            let is_required = matches!(field.name, "Name" | "Action" | "Weight" | "Port");
            if self.below(100) < if is_required { 90 } else { self.density } {
                let member = (self.spell(field.name), self.value(field.name, &field.of));
                let position = self.below(members.len() + 1);
                members.insert(position, member);
            }
        }
        if self.below(100) < self.noise {
            members.push((self.pick(&["Unknown", "namespace", "name_"]).into(), self.any()));
        }
        members.into_iter().collect()
    }

    fn any(&mut self) -> Value {
        let values = json!([
            null, "", 0, false, [], {}, true, -1, 1.5, 2.0, "7", "x", [null], [{}, {}], u64::MAX,
            {"z": [1.0, null], "Protocol": "HTTP"}
        ]);
        self.pick(values.as_array().unwrap())
    }

    fn string(&mut self, field: &str) -> &'static str {
        self.pick(match field {
            "Action" => &["allow", "deny", "allow", "deny", "Allow"],
            "Certificate" => &["-----BEGIN CERTIFICATE-----"],
            "Field" => &["header", "cookie", "cookie", "x"],
            "Kind" => &["", "", "api-gateway", "x"],
            "Match" => &["exact", "regex", "prefix", "present", ""],
            "Method" | "Methods" => &["get", "PUT", "Post", "x"],
            "PathExact" | "PathPrefix" | "Value" => &["/", "/a", "/b", "", "a"],
            "PrivateKey" => &["PRIVATE KEY-----"],
            "Protocol" => &["http", "HTTP", "http", "tcp", "", "x"],
            "RetryOn" => &["5xx", "reset", "x"],
            _ => &["a", "b", "c", "a", "b", "C", "", "*"],
        })
    }

    fn value(&mut self, field: &str, of: &Type) -> Value {
        if self.below(100) < self.noise {
            return self.any();
        }
        let options = match of {
            Type::Text(_) | Type::Lower(_) | Type::Upper | Type::Host => {
                return self.string(field).into();
            }
            Type::OneOf(allowed, _) => return self.pick(allowed).into(),
            Type::Optional(inner) => return self.value(field, inner),
            Type::List(item) => {
                let length = self.pick(&[0, 1, 1, 1, 2]);
                return (0..length).map(|_| self.value(field, item)).collect();
            }
            Type::Map(value) => {
                let keys: &[&str] = self.pick(&[&[][..], &["*"], &["b"], &["b", "a"], &["a", "c"]]);
                return keys.iter().map(|key| (*key, self.value(field, value))).collect();
            }
            Type::Object(fields) => {
                let object = Value::from(self.object(fields));
                return if self.below(8) == 0 { json!([object]) } else { object };
            }
            Type::Bool => json!([true, false, "true", 0]),
            Type::Integer(_) => json!([0, 1, 80, "443", 8080.0, 70_000, -1, 5_000_000_000_u64]),
            Type::Range(..) => json!([0, 1, 1, 80, "99", 100.0]),
            Type::Percentage => json!([100, 100.0, 50, "50", 49.999, 33.333, 66.67, 0, "NaN"]),
            Type::Duration | Type::Nanoseconds => {
                json!([0, "", "5s", "90.5s", "1h0.000000001s", "1.5ms", 1_234_567, i64::MAX])
            }
            Type::Json => json!([{}, {"protocol": "http", "a": ""}, [{"z": 1.0}, {"a": [null]}]]),
            Type::Status | Type::Dropped => return self.any(),
            Type::Refused(_) => json!([null, "", {}]),
        };
        self.pick(options.as_array().unwrap())
    }
}
