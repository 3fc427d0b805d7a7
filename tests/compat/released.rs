//! Checks that the released wire types of `lictor_api` keep their fields.

mod json;
mod lists;
mod protobuf;

use std::path::Path;

const API_CRATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../agent/api");

#[test]
fn released_types_keep_their_fields_and_json_names() {
    lists::check("json.txt", json::list(&Path::new(API_CRATE).join("src")));
}

#[test]
fn released_protobuf_definitions_remain() {
    lists::check("protobuf.txt", protobuf::list(&Path::new(API_CRATE).join("proto")));
}
