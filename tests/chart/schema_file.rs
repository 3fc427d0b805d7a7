//! Generates `values.schema.json` and `values.index.json`.
//!
//! Types come from the defaults in `values.yaml`, and constraints from the `@schema` comments above
//! them. The schema also describes the keys of `deprecated.yaml`. It allows unknown and missing
//! keys, because a schema error would hide the errors that the templates report. The templates
//! check those keys against the index, because Helm lets them read neither of the other two files.
//!
//! `@schema` takes the name of a schema in `definitions.json`, a list of allowed values, or JSON
//! Schema keywords that apply in addition to the default's type.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use serde_yaml::Value as Yaml;

use crate::{goldens, read};

/// The comment above a key in `values.yaml`.
#[derive(Default)]
struct ValueComment {
    text: String,
    schema: Option<Yaml>,
}

#[test]
fn schema_file_is_up_to_date() {
    let schema = serde_json::to_string_pretty(&generate_schema()).expect("a schema is JSON");
    goldens::check("charts/lictor/values.schema.json", &format!("{schema}\n"));
}

#[test]
fn index_file_is_up_to_date() {
    let text = read("charts/lictor/values.yaml");
    let values: Yaml = serde_yaml::from_str(&text).expect("values are YAML");
    let comments = comments_by_key(&text);
    let required = comments.iter().filter(|(path, comment)| {
        let value = path.split('.').fold(&values, |block, key| &block[key]);
        is_required(value, comment.schema.is_some())
    });
    let required: Vec<&String> = required.map(|(path, _)| path).collect();
    let schema = generate_schema();
    let mut blocks = BTreeMap::new();
    collect_blocks(&schema, &schema, "", &mut blocks);
    let index = json!({"blocks": blocks, "required": required, "defaults": values});
    let index = serde_json::to_string_pretty(&index).expect("an index is JSON");
    goldens::check("charts/lictor/values.index.json", &format!("{index}\n"));
}

/// Collects the allowed keys of each mapping in `schema`, by the path of the mapping.
fn collect_blocks(
    root: &Value,
    schema: &Value,
    path: &str,
    blocks: &mut BTreeMap<String, Vec<String>>,
) {
    let schema = schema["anyOf"].get(1).unwrap_or(schema);
    let schema = match schema["$ref"].as_str() {
        Some(name) => root.pointer(name.trim_start_matches('#')).expect(name),
        None => schema,
    };
    let Some(properties) = schema["properties"].as_object() else { return };
    blocks.insert(path.to_owned(), properties.keys().cloned().collect());
    for (key, child) in properties {
        let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
        collect_blocks(root, child, &path, blocks);
    }
}

fn generate_schema() -> Value {
    let text = read("charts/lictor/values.yaml");
    let values: Yaml = serde_yaml::from_str(&text).expect("values are YAML");
    let mut schema = Map::new();
    schema.insert("$schema".to_owned(), "http://json-schema.org/draft-07/schema#".into());
    schema.extend(schema_for_value(&values, "", &comments_by_key(&text)));
    let mut schema = Value::Object(schema);
    for (path, row) in deprecated() {
        let mut leaf = json!(row["schema"]);
        let replacement = row["use"].as_str().expect("a replacement");
        leaf["description"] = format!("Deprecated: use {replacement}.").into();
        add_deprecated_key(&mut schema, &path.split('.').collect::<Vec<_>>(), leaf);
    }
    schema["definitions"] = serde_json::from_str(include_str!("definitions.json")).expect("JSON");
    schema
}

/// Returns the entries of `deprecated.yaml`, by key.
pub(crate) fn deprecated() -> BTreeMap<String, Yaml> {
    serde_yaml::from_str(&read("charts/lictor/deprecated.yaml")).expect("it is YAML")
}

/// Returns the paths of all chart values in two lists: the mappings with nested values, and the
/// leaf values.
pub(crate) fn keys() -> (Vec<String>, Vec<String>) {
    let text = read("charts/lictor/values.yaml");
    let values: Yaml = serde_yaml::from_str(&text).expect("values are YAML");
    let (mut blocks, mut leaves) = (Vec::new(), Vec::new());
    for (path, comment) in comments_by_key(&text) {
        let value = path.split('.').fold(&values, |block, key| &block[key]);
        let is_block = comment.schema.is_none() && value.is_mapping();
        if is_block { blocks.push(path) } else { leaves.push(path) }
    }
    (blocks, leaves)
}

/// Returns the paths of the values that are empty by default and may be `null`.
pub(crate) fn empty_keys() -> Vec<String> {
    let text = read("charts/lictor/values.yaml");
    let values: Yaml = serde_yaml::from_str(&text).expect("values are YAML");
    let comments = comments_by_key(&text);
    let is_empty = |key: &String| {
        let value = key.split('.').fold(&values, |block, key| &block[key]);
        !is_required(value, comments[key].schema.is_some())
    };
    keys().1.into_iter().filter(is_empty).collect()
}

/// Returns the comment of each key by its path, such as `a.b.c`. Each key must be on its own line.
fn comments_by_key(text: &str) -> BTreeMap<String, ValueComment> {
    let (mut comments, mut path, mut above) =
        (BTreeMap::new(), Vec::new(), ValueComment::default());
    for line in text.lines() {
        if let Some(comment) = line.trim_start().strip_prefix('#') {
            let comment = comment.trim();
            if let Some(schema) = comment.strip_prefix("@schema ") {
                above.schema = Some(serde_yaml::from_str(schema).expect(schema));
            } else {
                above.text.extend([" ", comment]);
            }
            continue;
        }
        let said = std::mem::take(&mut above);
        if let Some((key, _)) = line.trim_start().split_once(':') {
            path.truncate((line.len() - line.trim_start().len()) / 2);
            path.push(key);
            comments.insert(path.join("."), said);
        }
    }
    comments
}

/// Derives a schema from a default value and its comments.
fn schema_for_value(
    value: &Yaml,
    path: &str,
    comments: &BTreeMap<String, ValueComment>,
) -> Map<String, Value> {
    let comment = comments.get(path);
    let mut schema = Map::new();
    if let Some(comment) = comment.filter(|comment| !comment.text.is_empty()) {
        schema.insert("description".to_owned(), comment.text.trim_start().into());
    }
    let mut add = |more: Value| {
        if let Value::Object(more) = more {
            schema.extend(more);
        }
    };
    match (comment.and_then(|comment| comment.schema.as_ref()), value) {
        (Some(Yaml::String(name)), _) => add(json!({"$ref": format!("#/definitions/{name}")})),
        (Some(values @ Yaml::Sequence(_)), _) => add(json!({"enum": values})),
        (None, Yaml::Mapping(values)) => {
            let at = |key: &Yaml| {
                let key = key.as_str().expect("keys are strings");
                if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
            };
            add(json!({"type": "object"}));
            let properties = values.iter().map(|(key, value)| {
                let name = key.as_str().unwrap_or_default().to_owned();
                (name, Value::Object(schema_for_value(value, &at(key), comments)))
            });
            let properties: Map<_, _> = properties.collect();
            add(json!({"properties": properties}));
        }
        (bounds, value) => {
            add(match value {
                Yaml::Bool(_) => json!({"type": "boolean"}),
                Yaml::Number(_) => json!({"type": "integer", "minimum": 0}),
                Yaml::String(_) => json!({"type": "string"}),
                Yaml::Sequence(_) => {
                    json!({"type": "array", "items": {"type": "string", "minLength": 1}})
                }
                other => panic!("{path}: {other:?} has no type, @schema can say it"),
            });
            add(bounds.map_or(Value::Null, |bounds| json!(bounds)));
        }
    }
    schema
}

/// Returns whether the templates require a value, so that its default replaces `null`.
fn is_required(value: &Yaml, has_schema: bool) -> bool {
    match value {
        Yaml::Null => false,
        Yaml::Bool(value) => *value,
        Yaml::Number(value) => value.as_i64() != Some(0),
        Yaml::String(value) => !value.is_empty(),
        Yaml::Sequence(value) => !value.is_empty(),
        _ => !has_schema,
    }
}

/// Adds the schema of a deprecated key. The key or one of its ancestors may have a different type
/// in the current chart.
fn add_deprecated_key(schema: &mut Value, path: &[&str], leaf: Value) {
    let Some((key, rest)) = path.split_first() else {
        if schema.is_null() {
            *schema = leaf;
        } else {
            schema["type"] = json!([schema["type"], leaf["type"]]);
        }
        return;
    };
    add_deprecated_key(&mut schema_properties(schema)[*key], rest, leaf);
}

/// Returns the `properties` of the schema of a mapping. If the schema describes a scalar, it is
/// first extended to also allow a mapping.
fn schema_properties(schema: &mut Value) -> &mut Value {
    let block = json!({"type": "object", "properties": {}});
    if schema.is_null() {
        *schema = block;
    } else if schema.get("properties").is_none() && schema.get("anyOf").is_none() {
        *schema = json!({"anyOf": [schema.take(), block]});
    }
    let schema = if schema.get("anyOf").is_some() { &mut schema["anyOf"][1] } else { schema };
    &mut schema["properties"]
}
