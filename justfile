# The index of commands. Each is one line that can be typed without `just` as well.

# List these commands.
default:
    @just --list

# A network of four organisations on this machine, kept in ./waybill-data.
dev *options:
    cargo run --release -- dev {{options}}

# Everything that a change must pass.
ci:
    .ci/run

# The same, and the slower tests, except the steps that have passed for this source: `just ci-full --list`, or `just ci-full checker files`.
ci-full *steps:
    .ci/full {{steps}}

# The tests that need only Rust and a C compiler.
test:
    cargo test --workspace

# The tests that are slow or need more, each listed with its reason by `just test`; some of them: `just ignored upgrades`.
ignored *words:
    cargo test --workspace --no-fail-fast -- --ignored --skip ::full_run:: {{words}}

# The slow scenarios and the fixed seeds, optimised; some of them: `just slow-scenarios seeds::`.
slow-scenarios *words:
    cargo test --profile sim -p waybill-sim --test scenarios -- --ignored {{words}}

# Everything, whole: every client and all of every suite, and docs/reference/compatibility-results.md from what came of it. An hour or more.
full:
    #!/usr/bin/env bash
    set -u
    cargo build --release || exit
    cargo test --workspace --test stories -- --ignored builds:: || exit
    WAYBILL_BIN="$PWD/target/release/waybill" WAYBILL_COMPAT_FULL=1 cargo test --workspace --no-fail-fast -- --include-ignored --skip checker::full_run::
    tested=$?
    cargo run -p waybill-compat-tests --features programs --bin compatibility-results && exit $tested

# One client of the matrix, on both networks: `just client franz-go`.
client name:
    cargo test --workspace --test stories -- --ignored matrix::{{replace_regex(name, "[-.]", "_")}}:: matrix::joined::{{replace_regex(name, "[-.]", "_")}}::

# The tests of one kind whose names contain a word: `just one --lib journal`, or `just one --test kafka_api fetch::`.
one +words:
    cargo test --workspace {{words}}

# The stories that real clients tell, with their output, ignored or not: `just story clients::kcat`.
story *words:
    cargo test --workspace --test stories -- --include-ignored --nocapture {{words}}

# Replay one seed of the simulator of whole networks, and print its trace: `just sim 42`.
sim seed:
    cargo run --profile sim -p waybill-sim -- {{seed}}

# One seed after another, for an hour: `just sim-search`, or `just sim-search --from 0 --to 20 --twice`.
sim-search *options:
    cargo run --profile sim -p waybill-sim -- search {{options}}

# The checker's workload under faults, round after round, from a seed: `just torture 10 42`. WAYBILL_BIN names another binary.
torture minutes="60" seed="100":
    [ -n "${WAYBILL_BIN:-}" ] || cargo build --release
    WAYBILL_BIN="${WAYBILL_BIN:-$PWD/target/release/waybill}" WAYBILL_TORTURE_MINUTES={{minutes}} WAYBILL_TORTURE_SEED={{seed}} cargo test --workspace --test stories -- --ignored --nocapture checker::full_run::

# Builds a copy of the checkout with the newest dependencies, as `cargo install` without `--locked` does, and runs the main job on it.
latest:
    .ci/latest

# What other machines install, in target/package: `just package --no-image`.
package *options:
    docker/package {{options}}

# A data directory that all later versions must open, made by the release that WAYBILL_BIN names: `just fixture format-4 hub`, `joined` or `dev`.
fixture name kind:
    cargo run --release -p waybill-compat-tests --features programs --bin fixture -- {{name}} {{kind}}

# Formatting and lints.
lint:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets --features waybill-compat-tests/programs,waybill-pbft/guards -- -D warnings

# The documentation of all crates, as it is checked.
doc:
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps

# Take every guard of the PBFT core away in turn, and see that a test or a seed notices: `just guards quorum`.
guards *options:
    cargo run -p waybill-pbft --features guards --example guards -- {{options}}

# Replay one run of the PBFT simulator, a line per transition: `just seed 42`.
seed number n="4":
    cargo run --release -p waybill-pbft --bin pbft-sim -- --seed {{number}} --n {{n}}

# Throughput and latency on this machine: `just bench --seconds 10 --json results.json`; beside Apache Kafka: `just bench --against kafka --json kafka.json --plot kafka.svg`; many quiet topics: `just bench --companies`; far apart: `just bench --distance 80`; many members: `just bench --organisations 100`; a hub: `just bench --organisations 1000 --only hub`.
bench *options:
    cargo run --release -p waybill-compat-tests --features programs --bin bench -- {{options}}

# Throughput and latency of clusters of nodes, without gateways: `just cluster-bench --n 4`.
cluster-bench *options:
    cargo run --release -p waybill-consensus --example cluster_bench -- {{options}}

# How long a receipt takes to verify; one of your own: `just receipt-bench FILE GENESIS`.
receipt-bench *files:
    cargo run --release -p waybill-receipts --example receipt_bench -- {{files}}

# What the example contracts cost per batch and per record.
contract-bench:
    rm -rf target/contract-bench
    for name in volume second-person schema; do cargo run --release -- contract new target/contract-bench/$name --example $name && cargo run --release -- contract test target/contract-bench/$name || exit; done
    cargo run --release -p waybill-sandbox --example contract_bench -- target/contract-bench/*/*.wasm

# What the detector costs a fetch or produce, and its own thread.
detector-bench:
    cargo run --release -p waybill-detector --example cost

# The instructions of the hot paths against their baseline; `just instructions --record` writes a new one. Needs Valgrind.
instructions *options:
    cargo run --example instructions -- {{options}}

# Fuzz one decoder: `just fuzz ledger_execute 600`. The targets are listed in consensus/fuzz/README.md.
fuzz target seconds="300":
    mkdir -p consensus/fuzz/work/{{target}}
    cargo +nightly fuzz run --fuzz-dir consensus/fuzz {{ if target =~ "^broker_" { "--features broker" } else { "" } }} {{target}} consensus/fuzz/work/{{target}} consensus/fuzz/corpus/{{target}} -- -max_total_time={{seconds}} -max_len=16384 -malloc_limit_mb=256

# What the PBFT core costs, without disk and network: rounds, view changes, decoding.
core-bench *options:
    cargo bench -p waybill-pbft --bench core -- {{options}}
