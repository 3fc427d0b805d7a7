//! Converts config entries. A saved entry has internal fields that a write may not have. These are
//! removed, and the rest is read like a write.

use std::sync::Arc;

use lictor_api::types::config_entry::{
    ConfigEntry, JWT_PROVIDER, MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS, SERVICE_INTENTIONS,
    kinds::{self, Field, Type},
    text,
};
use serde_json::{Map, Value};

use super::{Conversion, ImportError, RecordError, encoding::Encoded, records::CONFIG_ENTRY};

/// Fields of every kind that [`kinds::Kind::fields`] does not list.
const COMMON_FIELDS: [&str; 6] = ["Kind", "Name", "Meta", "Hash", "CreateIndex", "ModifyIndex"];
/// Kinds that can restrict access, for example through external authorization or TLS versions.
const RESTRICTING_KINDS: [&str; 4] = [JWT_PROVIDER, MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS];

impl Conversion {
    pub(super) fn add_config_entry(&mut self, record: Encoded<'_>) -> Result<(), RecordError> {
        // The record is a string that holds the kind and a write request.
        let mut inner = record.bytes();
        let kind = Encoded::take(&mut inner)?.text();
        let mut saved = Encoded::take(&mut inner)?.field("Entry");
        // `proxy-defaults` is wrapped in one more string.
        if !saved.is_map() {
            saved = Encoded::take(&mut saved.bytes())?;
        }
        let mut fields: Map<String, Value> = self.budget.decode(saved)?;
        fields.insert("Kind".to_owned(), Value::from(&*kind));
        if kind == PROXY_DEFAULTS {
            // Consul copies this field from `Config`.
            fields.shift_remove("Protocol");
        }
        let document = Value::Object(fields);
        let entry = if kind == SERVICE_INTENTIONS {
            self.convert_intentions_entry(document)
        } else {
            self.convert_entry(&kind, document).map_err(RecordError::Import)?
        };
        let Some(mut entry) = entry else { return Ok(()) };
        let modify_index = saved.field("ModifyIndex").number();
        self.raise_index(modify_index);
        entry.set_indexes(saved.field("CreateIndex").number(), modify_index);
        self.tables.config_entries.push(Arc::new(entry));
        Ok(())
    }

    /// Converts an entry of any kind except intentions. Returns `None` if it is skipped.
    fn convert_entry(
        &mut self,
        kind: &str,
        mut document: Value,
    ) -> Result<Option<ConfigEntry>, ImportError> {
        let name = format!("{kind}/{}", if kind == MESH { MESH } else { text(&document, "Name") });
        let removed = remove_unsupported_fields(&mut document).join(", ");
        let entry = ConfigEntry::read(document)
            .and_then(|entry| entry.check_required_extensions().map(|()| entry))
            .map_err(|error| error.to_string());
        let is_restricting = RESTRICTING_KINDS.contains(&kind);
        let problem = match entry {
            Ok(entry) if removed.is_empty() => return Ok(Some(entry)),
            Ok(entry) if !is_restricting => {
                let name = format!("{name} ({removed})");
                self.report.warn(CONFIG_ENTRY, "restored without unsupported fields", &name);
                return Ok(Some(entry));
            }
            Ok(_) => format!("it has unsupported fields ({removed})"),
            Err(problem) => problem,
        };
        if is_restricting {
            let record = format!("the config entry {name:?}");
            return Err(ImportError::Unenforceable { record, problem });
        }
        let name = format!("{name} ({problem})");
        self.report.warn(CONFIG_ENTRY, "skipped, because lictor rejects it", &name);
        Ok(None)
    }
}

/// Removes the fields that lictor does not accept in an entry. Returns the names of those that had
/// a value.
pub(super) fn remove_unsupported_fields(document: &mut Value) -> Vec<String> {
    let mut removed = Vec::new();
    if let Some(kind) = kinds::find(text(document, "Kind")) {
        retain_supported_fields(document, kind.fields, &COMMON_FIELDS, &mut removed);
    }
    removed
}

fn retain_supported_fields(
    object: &mut Value,
    fields: &[Field],
    common: &[&str],
    removed: &mut Vec<String>,
) {
    let Value::Object(members) = object else { return };
    members.retain(|key, value| {
        let field = fields.iter().find(|field| field.name == key.as_str());
        match field.map(|field| &field.of) {
            None if common.contains(&key.as_str()) => true,
            None | Some(Type::Refused(_)) => {
                let is_tenancy = matches!(key.as_str(), "Namespace" | "Partition");
                if !(is_zero_value(value) || is_tenancy && *value == "default") {
                    removed.push(key.clone());
                }
                false
            }
            Some(field_type) => {
                retain_nested_fields(value, field_type, removed);
                true
            }
        }
    });
}

fn retain_nested_fields(value: &mut Value, field_type: &Type, removed: &mut Vec<String>) {
    match (field_type, value) {
        (Type::Object(fields), value) => retain_supported_fields(value, fields, &[], removed),
        (Type::Optional(inner), value) => retain_nested_fields(value, inner, removed),
        (Type::List(inner), Value::Array(items)) => {
            items.iter_mut().for_each(|item| retain_nested_fields(item, inner, removed));
        }
        (Type::Map(inner), Value::Object(members)) => {
            members.values_mut().for_each(|member| retain_nested_fields(member, inner, removed));
        }
        _ => {}
    }
}

fn is_zero_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.values().all(is_zero_value),
    }
}
