# CONTRIBUTING.md lists the plain commands.

check:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets -- -D warnings
    .ci/lint

test:
    cargo test --workspace

# Tests one crate after an edit, with an incremental build: just quick core raft::
quick crate *filters:
    cargo test --profile quick -p drey-{{crate}} -- {{filters}}

# Generates the Rust code of the .proto files.
generate:
    cargo run -p drey-proto-generator --features compiler

# Searches for failing seeds: just sim 1000
sim seeds="200":
    cargo run --release -p drey-sim -- explore --seeds {{seeds}}

# Runs one fuzz target: just fuzz log_recovery 600
fuzz target seconds="60":
    .ci/fuzz {{seconds}} {{target}}

bench:
    cargo bench -p drey-microbench

# Builds the documentation site in target/site, and checks its links.
docs:
    .ci/docs

# Builds the packages of a release in target/packages.
dist:
    deploy/dist

# Runs the checks that every change must pass.
ci:
    .ci/run

# Runs all other checks, or some of them: just full crashes network
full *parts:
    .ci/full {{parts}}
