//! A deserializer for parsed JSON that tracks each value's path for error messages.

use std::fmt;

use serde::de::{
    self, DeserializeSeed, IntoDeserializer, MapAccess, SeqAccess, Visitor,
    value::{MapAccessDeserializer, StringDeserializer},
};
use serde_json::{Map, Value};

use super::{DecodeError, Findings, UnknownKey, same_key, weak, whole};
use crate::GoDuration;

/// Returns the field that matches `key`. An exact match is the common case, so it is tried first.
fn field_of(key: &str, known: &[&'static str]) -> Option<&'static str> {
    let exact = known.iter().find(|field| **field == key);
    exact.or_else(|| known.iter().find(|field| same_key(field, key))).copied()
}

/// The location of a value in its document. It is formatted only for errors.
#[derive(Clone, Copy)]
enum Path<'a> {
    Root,
    /// A member of an object, by its key as it was written.
    Member(&'a Path<'a>, &'a str),
    /// An item of a list, by its index.
    Item(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Member(Self::Root, key) => f.write_str(key),
            Self::Member(outer, key) => write!(f, "{outer}.{key}"),
            Self::Item(list, number) => write!(f, "{list}[{number}]"),
        }
    }
}

pub(super) struct Decoder<'a> {
    value: Value,
    path: Path<'a>,
    findings: &'a mut Findings,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(value: Value, findings: &'a mut Findings) -> Self {
        Self { value, path: Path::Root, findings }
    }

    /// Applies `convert` to the value if the document is decoded weakly.
    fn convert_if_weak(&mut self, convert: impl FnOnce(Value) -> Value) {
        if self.findings.is_weak {
            self.value = convert(self.value.take());
        }
    }

    fn wrong_type(self, expected: &str) -> DecodeError {
        let found = match &self.value {
            Value::Null => "null",
            Value::Bool(_) => "bool",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        };
        let path = self.path.to_string();
        let place = if path.is_empty() { "value" } else { &path };
        let text = format!("json: cannot unmarshal {found} into {place} of type {expected}");
        self.findings.refused = Some(path);
        DecodeError::Invalid(text)
    }

    /// Prefixes an error from a visitor with the value's path, and records the path in `findings`.
    fn with_path(path: Path<'_>, findings: &mut Findings, error: DecodeError) -> DecodeError {
        let path = path.to_string();
        let error = match error {
            DecodeError::Invalid(text) if !path.is_empty() => {
                DecodeError::Invalid(format!("{path}: {text}"))
            }
            other => other,
        };
        findings.refused = Some(path);
        error
    }

    /// Returns the items of a list.
    fn items(mut self) -> Result<Items<'a>, DecodeError> {
        self.convert_if_weak(weak::to_list);
        let is_file = self.findings.is_file;
        let (items, next) = match self.value {
            Value::Null => (Vec::new(), None),
            Value::Array(items) => (items, is_file.then_some(0)),
            Value::Object(_) if is_file => (vec![self.value], None),
            _ => return Err(self.wrong_type("array")),
        };
        Ok(Items { items: items.into_iter(), next, path: self.path, findings: self.findings })
    }

    /// When decoding a configuration file, replaces a list of one item with that item. `list` is
    /// the path of the list.
    fn unwrap_single_item(mut self, list: &'a Path<'a>) -> Self {
        if self.findings.is_file
            && let Value::Array(items) = &mut self.value
            && items.len() == 1
        {
            self.value = items.remove(0);
            self.path = Path::Item(list, 0);
        }
        self
    }

    /// COMPAT: a configuration file may write a scalar as a list of one item.
    fn unwrap_single_scalar(&mut self) {
        if self.findings.is_file
            && let Value::Array(items) = &mut self.value
            && items.len() == 1
        {
            self.value = items.remove(0);
        }
    }

    /// Returns the members of an object. `fields` holds a struct's field names. It is `None` for a
    /// map, whose keys are kept as written.
    fn members(
        mut self,
        fields: Option<&'static [&'static str]>,
    ) -> Result<Members<'a>, DecodeError> {
        self.convert_if_weak(weak::to_object);
        let members = match self.value {
            Value::Null => Map::new(),
            Value::Object(members) => members,
            Value::Array(blocks)
                if self.findings.is_file && blocks.iter().all(Value::is_object) =>
            {
                let problem = format!("expected one block with all keys, found {}", blocks.len());
                return Err(Self::with_path(
                    self.path,
                    self.findings,
                    DecodeError::Invalid(problem),
                ));
            }
            _ => return Err(self.wrong_type("object")),
        };
        let mut entries: Vec<Member> = Vec::with_capacity(members.len());
        for (key, value) in members {
            let Some(known) = fields else {
                entries.push(Member { field: None, key, value });
                continue;
            };
            let field = field_of(&key, known);
            if field.is_some() && value.is_null() && !self.findings.keeps_null_fields {
                continue;
            }
            let earlier = entries.iter().position(|earlier| earlier.field == field);
            if field.is_none() || earlier.is_some() && self.findings.is_file {
                // For a request, record only the first unknown key, because formatting its path
                // allocates. For a configuration file, record every unknown key.
                if self.findings.is_file || self.findings.unknown.is_empty() {
                    let path = Path::Member(&self.path, &key).to_string();
                    self.findings.unknown.push(UnknownKey { path, key, known });
                }
                continue;
            }
            let member = Member { field, key, value };
            // A later spelling of the same field wins, as in Go.
            match earlier {
                Some(earlier) => entries[earlier] = member,
                None => entries.push(member),
            }
        }
        let entries = entries.into_iter();
        Ok(Members { entries, next: None, path: self.path, findings: self.findings })
    }
}

/// Returns whether `value` has the form `{"Variant": {...}}` of an enum variant with fields.
fn is_tagged_object(value: &Value, variants: &[&str]) -> bool {
    let Value::Object(members) = value else { return false };
    members.len() == 1
        && members.iter().all(|(tag, inner)| variants.contains(&tag.as_str()) && inner.is_object())
}

/// Passes a scalar value to the visitor.
fn visit_scalar<'de, V: Visitor<'de>>(value: Value, visitor: V) -> Result<V::Value, DecodeError> {
    match value {
        Value::Bool(value) => visitor.visit_bool(value),
        Value::String(text) => visitor.visit_string(text),
        Value::Number(number) => de::Deserializer::deserialize_any(number, visitor)
            .map_err(|error| DecodeError::Invalid(error.to_string())),
        _ => visitor.visit_unit(),
    }
}

/// When decoding a configuration file, converts a float such as `80.0` to an integer. Other values
/// are unchanged.
fn normalize(value: Value, is_file: bool) -> Value {
    let number = value.as_number().filter(|_| is_file);
    number.and_then(whole).map_or(value, Value::from)
}

macro_rules! scalar {
    ($($method:ident => $expected:literal, $zero:ident($value:expr), $pattern:pat,)*) => {
        $(fn $method<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, DecodeError> {
            self.unwrap_single_scalar();
            self.convert_if_weak(|value| weak::to_scalar(value, $expected));
            let result = match self.value {
                Value::Null => visitor.$zero::<DecodeError>($value),
                $pattern => visit_scalar(normalize(self.value, self.findings.is_file), visitor),
                _ => return Err(self.wrong_type($expected)),
            };
            result.map_err(|error| Self::with_path(self.path, self.findings, error))
        })*
    };
}

impl<'de> de::Deserializer<'de> for Decoder<'_> {
    type Error = DecodeError;

    scalar! {
        deserialize_bool => "bool", visit_bool(false), Value::Bool(_),
        deserialize_i8 => "int8", visit_i64(0), Value::Number(_),
        deserialize_i16 => "int16", visit_i64(0), Value::Number(_),
        deserialize_i32 => "int32", visit_i64(0), Value::Number(_),
        deserialize_i64 => "int64", visit_i64(0), Value::Number(_),
        deserialize_u8 => "uint8", visit_u64(0), Value::Number(_),
        deserialize_u16 => "uint16", visit_u64(0), Value::Number(_),
        deserialize_u32 => "uint32", visit_u64(0), Value::Number(_),
        deserialize_u64 => "uint64", visit_u64(0), Value::Number(_),
        deserialize_f32 => "float32", visit_f64(0.0), Value::Number(_),
        deserialize_f64 => "float64", visit_f64(0.0), Value::Number(_),
        deserialize_str => "string", visit_str(""), Value::String(_),
        deserialize_string => "string", visit_str(""), Value::String(_),
        deserialize_char => "string", visit_str(""), Value::String(_),
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.value {
            Value::Array(_) => self.deserialize_seq(visitor),
            Value::Object(_) => self.deserialize_map(visitor),
            scalar => visit_scalar(scalar, visitor)
                .map_err(|error| Self::with_path(self.path, self.findings, error)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        let lacks_unit = self.value.as_f64().is_some_and(|number| number != 0.0);
        if self.findings.is_file && name == GoDuration::NAME && lacks_unit {
            let problem =
                format!("expected a duration with a unit, such as \"{0}s\", found {0}", self.value);
            return Err(Self::with_path(self.path, self.findings, DecodeError::Invalid(problem)));
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_seq(self.items()?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let path = self.path;
        visitor.visit_map(self.unwrap_single_item(&path).members(None)?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        let path = self.path;
        visitor.visit_map(self.unwrap_single_item(&path).members(Some(fields))?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        if is_tagged_object(&self.value, variants) {
            return visitor.visit_enum(MapAccessDeserializer::new(self.members(None)?));
        }
        let text = match &self.value {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            _ => return Err(self.wrong_type("string")),
        };
        visitor
            .visit_enum(StringDeserializer::<DecodeError>::new(text))
            .map_err(|error| Self::with_path(self.path, self.findings, error))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! { i128 u128 bytes byte_buf unit unit_struct identifier }
}

/// Passes the items of a JSON array to a serde visitor.
struct Items<'a> {
    items: std::vec::IntoIter<Value>,
    /// Index of the next item. `None` if paths omit indexes, as Go's error messages do.
    next: Option<usize>,
    path: Path<'a>,
    findings: &'a mut Findings,
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = DecodeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, DecodeError> {
        let Some(value) = self.items.next() else { return Ok(None) };
        let path = self.next.map_or(self.path, |number| Path::Item(&self.path, number));
        self.next = self.next.map(|number| number + 1);
        seed.deserialize(Decoder { value, path, findings: &mut *self.findings }).map(Some)
    }
}

/// Passes the members of a JSON object to a serde visitor.
struct Members<'a> {
    entries: std::vec::IntoIter<Member>,
    next: Option<Member>,
    path: Path<'a>,
    findings: &'a mut Findings,
}

struct Member {
    /// The matching struct field. `None` for a map.
    field: Option<&'static str>,
    /// The key as it was written.
    key: String,
    value: Value,
}

impl<'de> MapAccess<'de> for Members<'_> {
    type Error = DecodeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, DecodeError> {
        self.next = self.entries.next();
        let Some(Member { field, key, .. }) = &self.next else { return Ok(None) };
        seed.deserialize(field.unwrap_or(key).into_deserializer()).map(Some)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<T::Value, DecodeError> {
        let Member { key, value, .. } =
            self.next.take().ok_or_else(|| DecodeError::Invalid("value without a key".into()))?;
        let path = Path::Member(&self.path, &key);
        let decoded = seed.deserialize(Decoder { value, path, findings: &mut *self.findings });
        if decoded.is_err() && self.findings.is_file && self.findings.refused.is_none() {
            self.findings.refused = Some(path.to_string());
        }
        decoded
    }
}
