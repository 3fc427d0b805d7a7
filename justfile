# Shortcuts for common tasks. CONTRIBUTING.md explains the test tiers.

# List the recipes.
default:
    @just --list

# Run an agent and four services with sidecars.
demo:
    cargo run -- demo

# Run the tests of one crate, for example `just unit dns` or `just unit dns truncation`.
unit crate *filter:
    .ci/cargo test -p lictor-{{ crate }} --lib {{ filter }}

# Run all tests that need neither root nor other programs.
test:
    .ci/cargo test --workspace

# Run the tests that need root or other programs, against optimized binaries (as root).
clients:
    .ci/run clients

# Run the multi-node and fault injection suite (as root).
cluster:
    .ci/run cluster timing model

# Run the Kubernetes suite (as root).
kubernetes:
    .ci/run kubernetes

# Format the Rust sources.
format:
    cargo fmt --all

# Check formatting, scripts, workflows, clippy and rustdoc.
lint:
    .ci/run format scripts clippy doc

# Run everything that CI runs (as root).
ci:
    .ci/run
