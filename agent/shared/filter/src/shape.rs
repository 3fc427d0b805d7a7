//! Finds the types of the fields that a selector names, including fields omitted from the JSON.
//!
//! The type is deserialized from an input that contains only the selector's field names. Each
//! struct reveals whether it has the field, and the field's `deserialize_*` call reveals its type.
//! No type has to list its filterable fields, but every field needs a default. Config entries are
//! described by their schema tables instead.

use std::fmt::Display;

use lictor_api::types::config_entry::kinds::{Field, STATUS_IN_RESPONSES, Type};
use serde::{
    Deserializer,
    de::{
        self, DeserializeOwned, DeserializeSeed, IntoDeserializer, MapAccess, SeqAccess, Visitor,
    },
};

use super::FilterError;

/// The type of a field.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) enum Shape {
    Text,
    Bool,
    Number,
    List(Box<Shape>),
    Map(Box<Shape>),
    Struct(Vec<(&'static str, Shape)>),
    /// Arbitrary JSON without a schema. A filter cannot select fields of this type.
    #[default]
    Free,
}

impl Shape {
    /// Returns the types of the nested fields of `T` that `path` names, such as `["Node", "Meta"]`.
    /// Other fields are omitted. Returns [`Shape::Free`] if `T` has no such field.
    pub(super) fn from_field_path<T: DeserializeOwned>(
        path: &[String],
    ) -> Result<Self, FilterError> {
        let mut shape = Self::Free;
        // A selector must not use a serde alias of a field name. One pass of `TypeTracer` can
        // detect an alias only in the last segment of its path. To check every segment, run one
        // pass for each prefix of the path.
        for (index, step) in path.iter().enumerate() {
            match T::deserialize(TypeTracer { shape: &mut shape, path: &path[..=index] }) {
                // The path segment is a serde alias of the field. Responses never contain aliases,
                // so a filter may not select one.
                Err(Error::Twice(name)) if name != step => return Ok(Self::Free),
                Err(Error::Nowhere) => return Ok(Self::Free),
                Err(Error::Other(text)) => return Err(FilterError::Shape(text)),
                Ok(_) | Err(Error::Twice(_)) => {}
            }
        }
        Ok(shape)
    }

    /// Describes a config entry that has `fields` and the fields common to all kinds.
    pub(super) fn from_entry_schema(fields: &'static [Field]) -> Self {
        let mut all = vec![("Kind", Self::Text), ("Name", Self::Text)];
        all.extend(fields.iter().map(|field| (field.name, Self::from_schema_type(&field.of))));
        all.push(("Meta", Self::Map(Box::new(Self::Text))));
        all.extend(["CreateIndex", "ModifyIndex"].map(|name| (name, Self::Number)));
        Self::Struct(all)
    }

    fn from_schema_type(of: &Type) -> Self {
        match of {
            Type::Text(_)
            | Type::Lower(_)
            | Type::Upper
            | Type::Host
            | Type::OneOf(_, _)
            | Type::Duration => Self::Text,
            Type::Bool => Self::Bool,
            Type::Integer(_) | Type::Range(_, _, _) | Type::Percentage | Type::Nanoseconds => {
                Self::Number
            }
            Type::List(of) => Self::List(Box::new(Self::from_schema_type(of))),
            Type::Map(of) => Self::Map(Box::new(Self::from_schema_type(of))),
            Type::Object(fields) => Self::Struct(
                fields.iter().map(|it| (it.name, Self::from_schema_type(&it.of))).collect(),
            ),
            Type::Optional(of) => Self::from_schema_type(of),
            Type::Status => Self::from_schema_type(&STATUS_IN_RESPONSES),
            Type::Json | Type::Dropped | Type::Refused(_) => Self::Free,
        }
    }
}

/// Error returned by `TypeTracer` while it looks up the type of a field.
#[derive(Debug, thiserror::Error)]
enum Error {
    /// A field was supplied twice. Holds the field's canonical name, even if an alias was used.
    #[error("duplicate field {0:?}")]
    Twice(&'static str),
    /// The path names a field that does not exist.
    #[error("no such field")]
    Nowhere,
    #[error("{0}")]
    Other(String),
}

impl de::Error for Error {
    fn custom<T: Display>(message: T) -> Self {
        Self::Other(message.to_string())
    }

    fn duplicate_field(name: &'static str) -> Self {
        Self::Twice(name)
    }
}

/// A deserializer that discovers field types by recording which `deserialize_*` method is called
/// for each field on a selector path.
struct TypeTracer<'a> {
    shape: &'a mut Shape,
    path: &'a [String],
}

impl TypeTracer<'_> {
    /// Records the type of a scalar field. Fails if the selector path continues into the scalar.
    fn record_scalar(self, shape: Shape) -> Result<(), Error> {
        *self.shape = shape;
        if self.path.is_empty() { Ok(()) } else { Err(Error::Nowhere) }
    }

    /// Passes the key `name` to a map or struct visitor, repeated `times` times. Returns the
    /// visitor's result and the type of the value that the visitor requested for the key.
    fn pass_key_to_visitor<'de, V: Visitor<'de>>(
        &self,
        visitor: V,
        name: &'static str,
        times: usize,
    ) -> (Result<V::Value, Error>, Shape) {
        let mut value = Shape::Free;
        let path = self.path.get(1..).unwrap_or_default();
        let tracer = TypeTracer { shape: &mut value, path };
        let result = visitor.visit_map(RepeatedEntry { name, times, tracer });
        (result, value)
    }
}

macro_rules! scalars {
    ($($shape:ident $visit:ident($zero:expr): $($method:ident)+;)+) => {
        $($(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.record_scalar(Shape::$shape)?;
            visitor.$visit($zero)
        })+)+
    };
}

impl<'de> Deserializer<'de> for TypeTracer<'_> {
    type Error = Error;

    scalars! {
        Text visit_str(""): deserialize_str deserialize_string;
        Bool visit_bool(false): deserialize_bool;
        Number visit_u8(0): deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
            deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64;
        Number visit_f64(0.0): deserialize_f32 deserialize_f64;
        Free visit_str(""): deserialize_any;
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut item = Shape::Free;
        let result = visitor
            .visit_seq(SingleItemSeq(Some(TypeTracer { shape: &mut item, path: self.path })));
        *self.shape = Shape::List(Box::new(item));
        result
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let (result, value) = self.pass_key_to_visitor(visitor, "", 1);
        *self.shape = Shape::Map(Box::new(value));
        result
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (name, times) = match self.path {
            [] => ("", 0),
            [step, rest @ ..] => {
                let name = fields.iter().copied().find(|name| name == step);
                // Supply the last field of the path twice. serde then returns a duplicate-field
                // error with the field's canonical name. If that name differs from the selector's,
                // the selector used an alias.
                (name.ok_or(Error::Nowhere)?, if rest.is_empty() { 2 } else { 1 })
            }
        };
        let (result, value) = self.pass_key_to_visitor(visitor, name, times);
        *self.shape = Shape::Struct(vec![(name, value)]);
        result
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.record_scalar(Shape::Text)?;
        let variant = variants.first().copied().unwrap_or_default();
        visitor.visit_enum(IntoDeserializer::<Error>::into_deserializer(variant))
    }

    serde::forward_to_deserialize_any! {
        char bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any
    }
}

struct SingleItemSeq<'a>(Option<TypeTracer<'a>>);

impl<'de> SeqAccess<'de> for SingleItemSeq<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        self.0.take().map(|tracer| seed.deserialize(tracer)).transpose()
    }
}

/// A map or struct entry that is yielded `times` more times.
struct RepeatedEntry<'a> {
    name: &'static str,
    times: usize,
    tracer: TypeTracer<'a>,
}

impl<'de> MapAccess<'de> for RepeatedEntry<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        if self.times == 0 {
            return Ok(None);
        }
        self.times -= 1;
        seed.deserialize(IntoDeserializer::<Error>::into_deserializer(self.name)).map(Some)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(TypeTracer { shape: &mut *self.tracer.shape, path: self.tracer.path })
    }
}
