//! The macros that declare config entry structs, and the conversion to and from their wire form.
//!
//! A declaration has one row per field, in wire order:
//!
//! ```text
//! "Port" => port: i64,                   // omitted from the wire form when empty
//! "Name" always => name: String,         // present even when empty
//! "Mode" => mode: String = PROXY_MODE,   // read with a stricter type than the Rust type implies
//! "Policy" = Refused("..."),             // known to the reader, but not a struct field
//! ```
//!
//! Conversions go through [`Value`], so no code is generated per serializer. That keeps compile
//! time low for about a hundred structs.

use std::time::Duration;

use indexmap::IndexMap;
use serde_json::{Map, Value, json};

use super::{
    IntentionAction, MESH, StringMap,
    kinds::{Field, NUMBER, TEXT, Type, UINT32_FIELD_TYPE},
};
use crate::GoDuration;

/// A Rust type that can be a field of a config entry.
pub(super) trait Schema {
    /// The field type that a declaration gets for this Rust type, unless the declaration overrides
    /// it.
    const TYPE: Type;

    /// Returns the wire form.
    fn encode(&self) -> Value;

    /// Converts from the wire form. A missing or mistyped value becomes the default.
    fn decode(value: &Value) -> Self;
}

macro_rules! is_always {
    () => {
        false
    };
    (always) => {
        true
    };
}

macro_rules! field_type {
    ($ty:ty;) => {
        <$ty as Schema>::TYPE
    };
    ($($ty:ty)?; $of:expr) => {
        $of
    };
}

macro_rules! field_value {
    () => {
        serde_json::Value::Null
    };
    ($value:expr) => {
        $value.encode()
    };
}

/// Implements the field description and the serde traits of a struct.
macro_rules! describe {
    ($name:ident { $($wire:literal [$($always:ident)?] [$($ty:ty)?] [$($of:expr)?])* }) => {
        impl $name {
            pub(super) const FIELDS: &'static [super::kinds::Field] = &[$(super::kinds::Field {
                name: $wire,
                of: field_type!($($ty)?; $($of)?),
                is_always_there: is_always!($($always)?),
            }),*];
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serde::Serialize::serialize(&self.encode(), serializer)
            }
        }

        /// Reads an API response. Unknown fields are dropped and nothing is validated.
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let value = <serde_json::Value as serde::Deserialize>::deserialize(from)?;
                Ok(Self::decode(&value))
            }
        }
    };
}

/// Declares structs that are nested in config entries.
macro_rules! records {
    ($($(#[$doc:meta])* $vis:vis struct $name:ident {
        $($(#[$field_doc:meta])*
        $wire:literal $($always:ident)? $(=> $field:ident: $ty:ty)? $(= $of:expr)?,)*
    })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq)]
        #[allow(missing_docs, reason = "Consul's reference documents fields under the same names")]
        $vis struct $name {
            $($(#[$field_doc])* $($vis $field: $ty,)?)*
        }

        describe!($name { $($wire [$($always)?] [$($ty)?] [$($of)?])* });

        impl Schema for $name {
            const TYPE: super::kinds::Type = super::kinds::Type::Object(Self::FIELDS);

            fn encode(&self) -> serde_json::Value {
                let values = vec![$(field_value!($(self.$field)?)),*];
                super::schema::encode_fields(Self::FIELDS, values).into()
            }

            fn decode(value: &serde_json::Value) -> Self {
                Self { $($($field: Schema::decode(&value[$wire]),)?)* }
            }
        }
    )*};
}

/// Declares the structs of config entry kinds. Adds the name, meta and indexes that all kinds have.
macro_rules! entries {
    ($($(#[$doc:meta])* $vis:vis struct $name:ident: $kind:ident {
        $($(#[$field_doc:meta])*
        $wire:literal $($always:ident)? $(=> $field:ident: $ty:ty)? $(= $of:expr)?,)*
    })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq)]
        #[allow(missing_docs, reason = "Consul's reference documents fields under the same names")]
        $vis struct $name {
            /// Unique within the kind. Empty for the `mesh` entry.
            $vis name: String,
            $($(#[$field_doc])* $($vis $field: $ty,)?)*
            /// User-defined key/value pairs.
            $vis meta: super::StringMap,
            /// Raft index of the creation, or 0 if the entry is not stored.
            $vis create_index: u64,
            /// Raft index of the last change, or 0 if the entry is not stored.
            $vis modify_index: u64,
        }

        describe!($name { $($wire [$($always)?] [$($ty)?] [$($of)?])* });

        impl Schema for $name {
            const TYPE: super::kinds::Type = super::kinds::Type::Object(Self::FIELDS);

            fn encode(&self) -> serde_json::Value {
                let values = vec![$(field_value!($(self.$field)?)),*];
                let fields = super::schema::encode_fields(Self::FIELDS, values);
                let indexes = [self.create_index, self.modify_index];
                super::schema::encode_entry(super::$kind, &self.name, fields, &self.meta, indexes)
            }

            fn decode(value: &serde_json::Value) -> Self {
                Self {
                    name: Schema::decode(&value["Name"]),
                    $($($field: Schema::decode(&value[$wire]),)?)*
                    meta: Schema::decode(&value["Meta"]),
                    create_index: Schema::decode(&value["CreateIndex"]),
                    modify_index: Schema::decode(&value["ModifyIndex"]),
                }
            }
        }
    )*};
}

/// Builds an object from one value per field, leaving out empty values like Go's `omitempty`.
pub(super) fn encode_fields(fields: &[Field], values: Vec<Value>) -> Map<String, Value> {
    let mut object = Map::new();
    for (field, value) in fields.iter().zip(values) {
        if !is_omitted(field, &value) {
            object.insert(field.name.to_owned(), value);
        }
    }
    object
}

pub(super) fn encode_entry(
    kind: &str,
    name: &str,
    fields: Map<String, Value>,
    meta: &StringMap,
    indexes: [u64; 2],
) -> Value {
    let mut entry = Map::new();
    entry.insert("Kind".to_owned(), kind.into());
    if kind != MESH {
        entry.insert("Name".to_owned(), name.into());
    }
    entry.extend(fields);
    if !meta.is_empty() {
        entry.insert("Meta".to_owned(), meta.encode());
    }
    // The indexes are 0, and are omitted, while the config entry is part of a Raft command. They
    // are set once it is stored.
    if indexes != [0, 0] {
        entry.insert("CreateIndex".to_owned(), indexes[0].into());
        entry.insert("ModifyIndex".to_owned(), indexes[1].into());
    }
    entry.into()
}

pub(super) fn empty_status() -> Value {
    json!({ "Conditions": null })
}

/// Returns whether the wire form leaves out a field with this value.
pub(super) fn is_omitted(field: &Field, value: &Value) -> bool {
    let keeps_zero = matches!(field.of, Type::Optional(_)) || value.is_array() || value.is_object();
    !field.is_always_there && (value.is_null() || !keeps_zero && is_empty(value))
}

/// Returns whether a value contains only nulls, zeros, `false` and empty strings.
pub(super) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_empty),
        Value::Object(members) => members.values().all(is_empty),
    }
}

/// Returns whether two values serialize to the same bytes. Unlike `==`, this compares key order.
pub(super) fn is_identical(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_identical(a, b))
        }
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && is_identical(a.1, b.1))
        }
        _ => a == b,
    }
}

/// Implements [`Schema`] for scalar types. Each row gives the Rust type, its field type, an encoder
/// and a decoder. If the decoder returns `None`, the default value is used.
macro_rules! scalars {
    ($($ty:ty: $of:expr, |$this:ident| $encode:expr, |$value:ident| $decode:expr;)*) => {$(
        impl Schema for $ty {
            const TYPE: Type = $of;

            fn encode(&self) -> Value {
                let $this = self;
                $encode
            }

            fn decode($value: &Value) -> Self {
                $decode.unwrap_or_default()
            }
        }
    )*};
}

scalars! {
    String: TEXT, |text| text.as_str().into(), |value| value.as_str().map(str::to_owned);
    bool: Type::Bool, |flag| (*flag).into(), |value| value.as_bool();
    i64: NUMBER, |number| (*number).into(), |value| value.as_i64();
    u64: NUMBER, |number| (*number).into(), |value| value.as_u64();
    u32: UINT32_FIELD_TYPE, |number| (*number).into(),
        |value| value.as_u64().and_then(|n| n.try_into().ok());
    f64: Type::Percentage, |number| encode_float(*number), |value| value.as_f64();
    Duration: Type::Nanoseconds,
        |duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX).into(),
        |value| value.as_u64().map(Duration::from_nanos);
    GoDuration: Type::Duration,
        |duration| (!duration.is_zero()).then(|| duration.to_string()).into(),
        |value| value.as_str().and_then(|text| text.parse().ok());
    Map<String, Value>: Type::Json,
        |members| (!members.is_empty()).then(|| members.clone()).into(),
        |value| value.as_object().cloned();
}

/// Encodes a float as Go does: a whole number has no decimal point.
pub(super) fn encode_float(number: f64) -> Value {
    let is_whole = number.fract() == 0.0 && number.abs() < 1e6;
    if is_whole { (number as i64).into() } else { number.into() }
}

/// An unknown action decodes as `None`, which validation rejects.
impl Schema for Option<IntentionAction> {
    const TYPE: Type = TEXT;

    fn encode(&self) -> Value {
        self.map(IntentionAction::as_str).into()
    }

    fn decode(value: &Value) -> Self {
        let actions = [IntentionAction::Allow, IntentionAction::Deny];
        actions.into_iter().find(|action| value == action.as_str())
    }
}

impl<T: Schema> Schema for Option<T> {
    const TYPE: Type = Type::Optional(&T::TYPE);

    fn encode(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::encode)
    }

    fn decode(value: &Value) -> Self {
        if value.is_null() { None } else { Some(T::decode(value)) }
    }
}

/// An empty list is `null`, like a nil slice in Go.
impl<T: Schema> Schema for Vec<T> {
    const TYPE: Type = Type::List(&T::TYPE);

    fn encode(&self) -> Value {
        if self.is_empty() { Value::Null } else { self.iter().map(T::encode).collect() }
    }

    fn decode(value: &Value) -> Self {
        value.as_array().map_or_else(Self::new, |items| items.iter().map(T::decode).collect())
    }
}

/// An empty map is `null`, like a nil map in Go.
impl<T: Schema> Schema for IndexMap<String, T> {
    const TYPE: Type = Type::Map(&T::TYPE);

    fn encode(&self) -> Value {
        if self.is_empty() {
            return Value::Null;
        }
        Value::Object(self.iter().map(|(key, value)| (key.clone(), value.encode())).collect())
    }

    fn decode(value: &Value) -> Self {
        let members = value.as_object().into_iter().flatten();
        members.map(|(key, value)| (key.clone(), T::decode(value))).collect()
    }
}
