//! Discovers the fields of request bodies, so that the request generator needs no list of them.
//!
//! Config entries have schema tables. For other bodies, every field name in the sources is a
//! candidate. The decoder's errors reveal which fields a route accepts, and their types.

use std::{collections::BTreeSet, fs, path::Path};

use lictor_api::types::config_entry::kinds::{Field, Type};

/// A JSON key that is not a field of any struct. Only a map accepts this key.
const UNKNOWN_FIELD_NAME: &str = "no-such-field";

/// The type of a value in a request body. The type determines how the test makes that value
/// oversized.
#[derive(Debug, Clone)]
pub(super) enum Shape {
    Text,
    List(Box<Shape>),
    Map(Box<Shape>),
    Struct(Vec<(String, Shape)>),
    /// A number, a boolean or arbitrary JSON.
    Other,
}

impl Shape {
    pub(super) fn of_fields(fields: &[Field]) -> Vec<(String, Self)> {
        fields.iter().map(|field| (field.name.to_owned(), Self::of_type(&field.of))).collect()
    }

    fn of_type(of: &Type) -> Self {
        match of {
            Type::Text(_) | Type::Lower(_) | Type::Upper | Type::Host | Type::OneOf(..) => {
                Self::Text
            }
            Type::List(item) => Self::List(Box::new(Self::of_type(item))),
            Type::Map(value) => Self::Map(Box::new(Self::of_type(value))),
            Type::Json => Self::Map(Box::new(Self::Other)),
            Type::Object(fields) => Self::Struct(Self::of_fields(fields)),
            Type::Optional(inner) => Self::of_type(inner),
            _ => Self::Other,
        }
    }
}

/// Returns the names of all struct fields in the API types and the endpoints, in PascalCase.
pub(super) fn field_names() -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../agent");
    let mut paths = vec![root.join("api/src/types"), root.join("interfaces/http/src/endpoints")];
    let mut names = BTreeSet::new();
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        let items = syn::parse_file(&fs::read_to_string(path).unwrap()).unwrap().items;
        for item in items {
            let syn::Item::Struct(item) = item else { continue };
            names.extend(item.fields.iter().filter_map(json_field_name));
        }
    }
    let mut names: Vec<String> = names.into_iter().collect();
    names.sort_by_key(|name| name.to_lowercase());
    names.dedup_by_key(|name| name.to_lowercase());
    names
}

fn json_field_name(field: &syn::Field) -> Option<String> {
    let renamed = field.attrs.iter().find_map(|attribute| {
        let arguments = attribute.meta.require_list().ok()?.tokens.to_string();
        Some(arguments.split_once("rename = \"")?.1.split('"').next()?.to_owned())
    });
    let name = renamed.or_else(|| Some(field.ident.as_ref()?.to_string()))?;
    let words = name.split('_').filter(|word| !word.is_empty());
    Some(words.map(|word| word[..1].to_uppercase() + &word[1..]).collect())
}

/// Discovers the structure of one route's request body by sending invalid bodies and reading the
/// errors.
pub(super) struct Prober<'a> {
    pub(super) names: &'a [String],
    /// Sends a body and returns the response's text.
    pub(super) send: &'a dyn Fn(&str) -> String,
}

impl Prober<'_> {
    /// Discovers the JSON type that the server expects at one place in a request body. `template`
    /// is the body, with `@` marking that place.
    pub(super) fn shape(&self, template: &str) -> Shape {
        let error = self.send_with_value(template, "true");
        let nested = |inner: &str| template.replace('@', inner);
        if error.contains("of type array") {
            Shape::List(Box::new(self.shape(&nested("[@]"))))
        } else if error.contains("of type string") {
            Shape::Text
        } else if !error.contains("of type object") {
            Shape::Other
        } else if self.fields(template, &[]).is_some() {
            Shape::Map(Box::new(self.shape(&nested(r#"{"key":@}"#))))
        } else {
            let fields = self.fields(template, self.names).unwrap_or_default().into_iter();
            // Descend into a recursive type only once. A field with the same name as its direct
            // parent, such as `Node.Node`, does not count as recursion.
            let fields = fields.filter(|name| {
                let key = format!("\"{name}\":");
                !template.contains(&key) || template.contains(&format!("{key}@"))
            });
            let field = |name: String| {
                let shape = self.shape(&nested(&format!(r#"{{"{name}":@}}"#)));
                (name, shape)
            };
            Shape::Struct(fields.map(field).collect())
        }
    }

    /// Finds which names in `candidates` are fields of a JSON object in the request body. Each name
    /// is sent with a boolean value, and a type error reveals a real field. The search bisects the
    /// list. Returns `None` if the server only reports an unknown field.
    fn fields(&self, template: &str, candidates: &[String]) -> Option<Vec<String>> {
        let members: Vec<String> =
            (candidates.iter().map(String::as_str).chain([UNKNOWN_FIELD_NAME]))
                .map(|name| format!("\"{name}\":true"))
                .collect();
        if self
            .send_with_value(template, &format!("{{{}}}", members.join(",")))
            .contains("unknown field")
        {
            return None;
        }
        if candidates.len() <= 1 {
            return Some(candidates.to_vec());
        }
        let halves = candidates.chunks(candidates.len().div_ceil(2));
        Some(halves.filter_map(|half| self.fields(template, half)).flatten().collect())
    }

    fn send_with_value(&self, template: &str, value: &str) -> String {
        (self.send)(&template.replace('@', value))
    }
}
