//! Runtime descriptions of the config entry kinds, generated from their struct declarations.
//!
//! The request reader uses them for spelling, defaults and limits, and filters use them to check
//! selectors. Names, defaults and always-present fields match Consul's responses.

/// A config entry kind.
#[derive(Debug)]
pub struct Kind {
    /// The value of `Kind` on the wire.
    pub name: &'static str,
    /// The fields in wire order, without `Name`, `Meta` and the indexes.
    pub fields: &'static [Field],
}

/// A field of an entry or of a nested object.
#[derive(Debug)]
pub struct Field {
    /// The name on the wire.
    pub name: &'static str,
    /// The type of the value.
    pub of: Type,
    /// Whether responses include the field when it is empty.
    pub is_always_there: bool,
}

/// The type of a field, with the normalization that the request reader applies.
///
/// In error messages, `{}` stands for the value and `{at}` for the path of the field.
#[derive(Debug)]
pub enum Type {
    /// A string, with the default that replaces an empty string.
    Text(&'static str),
    /// A string that is converted to lower case, with its default.
    Lower(&'static str),
    /// A string that is converted to upper case.
    Upper,
    /// A host name, or an IP address that is rewritten by [`crate::ip::normalize`].
    Host,
    /// An empty string or one of the listed strings, with the error message for other values.
    OneOf(&'static [&'static str], &'static str),
    /// A boolean.
    Bool,
    /// An integer, with the default that replaces 0.
    Integer(i64),
    /// An integer in an inclusive range, with the error message for other values.
    Range(i64, i64, &'static str),
    /// A percentage, rounded to two decimal places.
    Percentage,
    /// A duration that is serialized as a string, such as `"1m30s"`.
    Duration,
    /// A duration that is serialized in nanoseconds.
    Nanoseconds,
    /// A list.
    List(&'static Type),
    /// A map with string keys.
    Map(&'static Type),
    /// An object with fixed fields.
    Object(&'static [Field]),
    /// A value for which absent and empty are different.
    Optional(&'static Type),
    /// An opaque JSON object.
    Json,
    /// The status of a gateway or route. It is discarded in requests, because servers compute it.
    Status,
    /// A field that is accepted and discarded.
    Dropped,
    /// An unsupported field. Any non-empty value is rejected with the given error message.
    Refused(&'static str),
}

pub(super) const TEXT: Type = Type::Text("");
pub(super) const NUMBER: Type = Type::Integer(0);
/// The field type for an integer in the range of Go's `uint32`.
pub(super) const UINT32_FIELD_TYPE: Type =
    Type::Range(0, u32::MAX as i64, "{at}: {} is out of range");

/// The fields that every config entry has before its kind-specific fields.
pub(super) const HEAD: &[Field] = &[Field { name: "Name", of: TEXT, is_always_there: true }];
/// The fields that every config entry has after its kind-specific fields. The indexes in a request
/// are discarded because servers set them. `Hash` is discarded because lictor does not use it.
pub(super) const TAIL: &[Field] = &[
    Field { name: "Meta", of: Type::Map(&TEXT), is_always_there: false },
    Field { name: "Hash", of: Type::Dropped, is_always_there: false },
    Field { name: "CreateIndex", of: Type::Dropped, is_always_there: false },
    Field { name: "ModifyIndex", of: Type::Dropped, is_always_there: false },
];

/// The type of a [`Type::Status`] field in responses.
pub const STATUS_IN_RESPONSES: Type = Type::Object(super::EntryStatus::FIELDS);

/// All kinds.
pub static KINDS: [Kind; 17] = super::ALL_KINDS;

/// Returns the kind with this name.
pub fn find(name: &str) -> Option<&'static Kind> {
    KINDS.iter().find(|kind| kind.name == name)
}

/// Returns all kinds.
pub fn all() -> &'static [Kind] {
    &KINDS
}

/// Lists the kinds that users can write, for an error message.
pub fn valid_kinds() -> String {
    let names = KINDS.iter().map(|kind| kind.name);
    let mut names: Vec<&str> = names.filter(|name| *name != super::BOUND_API_GATEWAY).collect();
    names.sort_unstable();
    format!("the valid kinds are {}", names.join(", "))
}

/// Lists the values of a keyword field for an error message.
pub(super) fn valid_values(known: &[&str]) -> String {
    format!("the valid values are {}", known.join(", "))
}
