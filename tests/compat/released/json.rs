//! Lists the public types of `lictor_api` with their fields and variants, for `lists::check`.
//!
//! The list is parsed from the sources, because serde exposes neither Rust names nor Rust types.

use std::{fs, path::Path};

use syn::{
    Attribute, Expr, Fields, GenericArgument, Ident, Item, Lit, LitStr, Macro, PathArguments,
    Token, Type, Visibility, ext::IdentExt, parse::ParseStream,
};

/// The top-level modules with wire types or client types.
const MODULES: &[&str] = &["client", "duration", "names", "pod", "pod_relay", "pod_rules", "types"];

type Lines = Vec<(String, Vec<String>)>;

pub(super) fn list(sources: &Path) -> Lines {
    MODULES.iter().flat_map(|name| module(&sources.join(name), name)).collect()
}

/// Lists a module and its submodules. `file` has no extension, and `path` is the public Rust path.
fn module(file: &Path, path: &str) -> Lines {
    let source = fs::read_to_string(file.with_extension("rs")).unwrap();
    let mut lines = Lines::new();
    for item in syn::parse_file(&source).unwrap().items {
        match item {
            Item::Mod(item) if item.content.is_none() && item.ident != "tests" => {
                // Private modules are omitted from the path, so that types can move between them.
                let path = match is_public(&item.vis) {
                    true => format!("{path}::{}", item.ident),
                    false => path.to_owned(),
                };
                lines.extend(module(&file.join(item.ident.to_string()), &path));
            }
            Item::Struct(item) if is_public(&item.vis) => {
                let name = format!("{path}::{}", item.ident);
                let is_json = derives_serde(&item.attrs);
                let mut members = item.fields;
                if let Fields::Named(fields) = &mut members {
                    let all = std::mem::take(&mut fields.named).into_iter();
                    fields.named = all.filter(|field| is_public(&field.vis)).collect();
                }
                lines.extend(fields(&name, &members, is_json.then_some(&item.attrs)));
                lines.push((name, encoding(&item.attrs)));
            }
            Item::Enum(item) if is_public(&item.vis) => {
                let is_json = derives_serde(&item.attrs);
                for variant in &item.variants {
                    let name = format!("{path}::{}::{}", item.ident, variant.ident);
                    lines.extend(fields(&name, &variant.fields, is_json.then_some(&variant.attrs)));
                    let json =
                        is_json.then(|| json_names(&variant.ident, &variant.attrs, &item.attrs));
                    lines.push((name, json.unwrap_or_default()));
                }
                lines.push((format!("{path}::{}", item.ident), encoding(&item.attrs)));
            }
            Item::Type(item) if is_public(&item.vis) => {
                lines.push((format!("{path}::{}", item.ident), vec![type_name(&item.ty)]));
            }
            Item::Macro(item) => lines.extend(macro_types(path, &item.mac)),
            _ => {}
        }
    }
    lines
}

/// Lists the fields of a struct or variant. `container` has its attributes if it derives serde.
fn fields(owner: &str, fields: &Fields, container: Option<&[Attribute]>) -> Lines {
    let mut lines = Lines::new();
    for (position, field) in fields.iter().enumerate() {
        let mut items = vec![type_name(&field.ty)];
        if let (Some(ident), Some(container)) = (&field.ident, container) {
            items.extend(json_names(ident, &field.attrs, container));
        }
        let name = field.ident.as_ref().map_or(position.to_string(), Ident::to_string);
        lines.push((format!("{owner}.{name}"), items));
    }
    lines
}

fn macro_types(path: &str, call: &Macro) -> Lines {
    let macro_name = call.path.segments.last().unwrap().ident.to_string();
    if ["macro_rules", "rules", "scalars"].contains(&macro_name.as_str()) {
        return Lines::new();
    }
    let parse = |input: ParseStream<'_>| {
        let mut lines = Lines::new();
        while !input.is_empty() {
            input.call(Attribute::parse_outer)?;
            match macro_name.as_str() {
                "records" | "entries" => lines.extend(record(path, input)?),
                "name" => lines.push((format!("{path}::{}", input.parse::<Ident>()?), Vec::new())),
                "config_entries" => {
                    let variant: Ident = input.parse()?;
                    let _: (Token![=], Ident, Token![,]) =
                        (input.parse()?, input.parse()?, input.parse()?);
                    lines.push((format!("{path}::ConfigEntry::{variant}"), Vec::new()));
                }
                _ => return Err(input.error("unknown macro: add it to macro_types")),
            }
        }
        Ok(lines)
    };
    call.parse_body_with(parse).unwrap_or_else(|error| panic!("{macro_name}! in {path}: {error}"))
}

/// Parses `struct Name[: KIND] { "Key" [always] [=> field: Type] [= schema], ... }`.
fn record(path: &str, input: ParseStream<'_>) -> syn::Result<Lines> {
    let visibility: Visibility = input.parse()?;
    input.parse::<Token![struct]>()?;
    let name = format!("{path}::{}", input.parse::<Ident>()?);
    let _: (Option<Token![:]>, Option<Ident>) = (input.parse()?, input.parse()?);
    let body;
    syn::braced!(body in input);
    let mut lines = vec![(name.clone(), Vec::new())];
    while !body.is_empty() {
        body.call(Attribute::parse_outer)?;
        let (key, _): (LitStr, Option<Ident>) = (body.parse()?, body.parse()?);
        if body.parse::<Option<Token![=>]>>()?.is_some() {
            let (field, _): (Ident, Token![:]) = (body.parse()?, body.parse()?);
            let items = vec![type_name(&body.parse()?), format!("json={}", key.value())];
            lines.push((format!("{name}.{field}"), items));
        }
        if body.parse::<Option<Token![=]>>()?.is_some() {
            body.parse::<Expr>()?;
        }
        body.parse::<Token![,]>()?;
    }
    Ok(if is_public(&visibility) { lines } else { Lines::new() })
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// Formats a type without spaces, lifetimes and module paths.
fn type_name(of: &Type) -> String {
    match of {
        Type::Path(of) => {
            let last = of.path.segments.last().unwrap();
            let PathArguments::AngleBracketed(generics) = &last.arguments else {
                return last.ident.to_string();
            };
            let arguments = generics.args.iter().filter_map(|argument| match argument {
                GenericArgument::Type(of) => Some(type_name(of)),
                _ => None,
            });
            format!("{}<{}>", last.ident, Vec::from_iter(arguments).join(","))
        }
        Type::Array(of) => match &of.len {
            Expr::Lit(syn::ExprLit { lit: Lit::Int(length), .. }) => {
                format!("[{};{length}]", type_name(&of.elem))
            }
            _ => format!("[{};_]", type_name(&of.elem)),
        },
        Type::Reference(of) => format!("&{}", type_name(&of.elem)),
        Type::Slice(of) => format!("[{}]", type_name(&of.elem)),
        Type::Tuple(of) => {
            format!("({})", Vec::from_iter(of.elems.iter().map(type_name)).join(","))
        }
        Type::TraitObject(_) => "dyn".to_owned(),
        _ => panic!("unknown type syntax: add it to type_name"),
    }
}

/// Returns each value of `key` in the attributes `#[name(...)]`. A bare key has an empty value.
fn options(attributes: &[Attribute], name: &str, key: &str) -> Vec<String> {
    let mut values = Vec::new();
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident(name)) {
        let result = attribute.parse_nested_meta(|option| {
            let (_, value): (Option<Token![=]>, Option<LitStr>) =
                (option.input.parse()?, option.input.parse()?);
            if option.path.segments.last().unwrap().ident == key {
                values.push(value.map(|value| value.value()).unwrap_or_default());
            }
            Ok(())
        });
        result.unwrap();
    }
    values
}

fn derives_serde(attributes: &[Attribute]) -> bool {
    ["Serialize", "Deserialize"].iter().any(|key| !options(attributes, "derive", key).is_empty())
}

/// Returns the serde options that replace the default JSON structure.
fn encoding(attributes: &[Attribute]) -> Vec<String> {
    let keys = ["tag", "content", "untagged", "transparent", "flatten", "skip"];
    let items = keys.into_iter().filter_map(|key| {
        let value = options(attributes, "serde", key).pop()?;
        Some(if value.is_empty() { key.to_owned() } else { format!("{key}={value}") })
    });
    items.collect()
}

/// Returns the JSON name and aliases of a field or variant, or the option that removes its name.
fn json_names(ident: &Ident, attributes: &[Attribute], container: &[Attribute]) -> Vec<String> {
    let encoding = encoding(attributes);
    if !encoding.is_empty() {
        return encoding;
    }
    let rule = options(container, "serde", "rename_all").pop();
    let renamed = options(attributes, "serde", "rename").pop();
    let mut names = options(attributes, "serde", "alias");
    names.push(renamed.unwrap_or_else(|| rename(&ident.unraw().to_string(), rule.as_deref())));
    names.iter().map(|name| format!("json={name}")).collect()
}

/// Applies a `rename_all` rule of serde.
fn rename(name: &str, rule: Option<&str>) -> String {
    let words = name.split('_').filter(|word| !word.is_empty());
    let pascal: String = words.map(|word| word[..1].to_uppercase() + &word[1..]).collect();
    let separated = |separator| {
        let letters = pascal.chars().flat_map(|letter| {
            [letter.is_uppercase().then_some(separator), Some(letter.to_ascii_lowercase())]
        });
        letters.flatten().skip(1).collect()
    };
    match rule {
        None => name.to_owned(),
        Some("PascalCase") => pascal,
        Some("camelCase") => pascal[..1].to_lowercase() + &pascal[1..],
        Some("lowercase") => name.to_lowercase(),
        Some("UPPERCASE") => name.to_uppercase(),
        Some("kebab-case") => separated('-'),
        Some("snake_case") => separated('_'),
        Some(rule) => panic!("unknown rule {rule}: add it to rename"),
    }
}
