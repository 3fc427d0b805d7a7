//! Lets `cargo test -p CRATE` reuse the dependencies of `cargo test --workspace`.
//!
//! Cargo enables only the features that the selected packages need, and compiles a dependency again
//! for each set of features. This crate needs the workspace's libraries, and is a dev-dependency of
//! the other crates. `tests/tidy` checks that the features match.
