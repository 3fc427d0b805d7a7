//! Names host-wide resources so that `tests/sandbox` can remove them after a killed test.

/// Returns a name such as `lictor-run.a1B2c3-1234-0-hub`. Panics outside a sandbox.
pub(crate) fn resource_name(what: &str) -> String {
    let sandbox = std::env::var("LICTOR_SANDBOX")
        .expect("this test needs a sandbox; start it with cargo or with tests/sandbox");
    format!("{sandbox}-{}-{what}", std::process::id())
}
