//! Lists the messages, fields, enum values and RPCs of `.proto` files, for `lists::check`.

use std::{fs, path::Path};

/// Lists the definitions in a file, or in all files under a directory.
pub(super) fn list(path: &Path) -> Vec<(String, Vec<String>)> {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|file| list(&file.unwrap().path())).collect();
    }
    let source = fs::read_to_string(path).unwrap();
    let code = Vec::from_iter(source.lines().filter_map(|line| line.split("//").next())).join(" ");
    let (mut scope, mut lines) = (Vec::new(), Vec::new());
    for statement in code.split_inclusive([';', '{', '}']) {
        let without_options = statement.split('[').next().unwrap();
        let words =
            without_options.split([' ', ';', '{', '(', ')']).filter(|word| !word.is_empty());
        let prefix = scope.join(".");
        match Vec::from_iter(words).as_slice() {
            [] | ["syntax" | "import" | "option" | "reserved", ..] => {}
            ["package", name] => scope.push(*name),
            ["message" | "enum" | "service" | "oneof", name] => {
                lines.push((format!("{prefix}.{name}"), Vec::new()));
                scope.push(*name);
            }
            ["}"] => scope.truncate(scope.len() - 1),
            // A signature is one item, because the list allows a name to gain items.
            ["rpc", name, signature @ ..] => {
                lines.push((format!("{prefix}.{name}"), vec![signature.join("-")]));
            }
            [of @ .., name, "=", number] => {
                lines
                    .push((format!("{prefix}.{name}"), vec![format!("{}={number}", of.join("-"))]));
            }
            _ => panic!("{}: unknown statement {statement:?}", path.display()),
        }
    }
    lines
}
