# shellcheck shell=bash
# The steps of .ci/run and .ci/full. Keep each below about twenty minutes on two cores: `.ci/full --list` shows what those
# that have passed took.

# shellcheck source=.ci/runner.sh
source .ci/runner.sh
# shellcheck source=.ci/packages.sh
source .ci/packages.sh

# For each step of ignored stories, the words that select them, and the words of the steps before it.
declare -A story_filters=() story_skips=()
# The modules `full_run` take minutes for each test, and belong to `just full`.
earlier_filters=(::full_run::)

# Defines a step that runs the ignored stories whose names contain one of some words, unless an earlier step has them:
# `define_stories NAME INSTALLER together|alone WORD...`. Without words, it runs all that are left, so none is lost.
define_stories() {
    define_step "$1" run_stories "$1" "$2" "$3"
    story_filters[$1]=${*:4}
    story_skips[$1]=${earlier_filters[*]/#/--skip=}
    earlier_filters+=("${@:4}")
}

# These are the steps of .ci/run.
define_step format cargo fmt --all --check
define_step rooms .ci/rooms.py
define_step scripts .ci/test
define_step lint lint_other_languages
define_step build cargo test --workspace --no-run
define_step clippy lint_rust
define_step doc env RUSTDOCFLAGS=-Dwarnings cargo doc --workspace --no-deps
define_stories build-release-0.4 install_packages together builds::the_last_release_is_built
define_stories build-main-clients install_packages together builds::librdkafka_and_java_are_installed
define_step tests run_default_tests
define_stories upgrades-0.4 install_packages together _from_0_4
define_stories main-clients install_packages together manual::hub:: matrix::{,joined::}{rdkafka::,java_}

# These are only in .ci/full. The simulator is optimised here, because its seeds and slow scenarios outweigh that build.
define_step instructions count_instructions
define_step build-simulator build_simulator
define_step slow-scenarios run_slow_scenarios
define_step seeds-0-to-9 search_seeds 0 10
define_step seeds-10-to-19 search_seeds 10 20
define_step other-crates run_other_ignored_tests

# A story builds what it lacks, but a build beside other stories would slow them down.
define_stories build-older-releases install_packages together builds::older_releases_are_built
define_stories build-clients install_all_packages together builds::every_client_is_installed
define_stories build-suites install_all_packages together builds::{librdkafkas,franz_gos}_suite_is_built
define_stories build-tools install_all_packages together builds::

# These run one at a time. The checker writes until its faults are over, so beside other stories it does several times the
# work. On busy processors, the other replicas replace a slow primary before it can hand over its view. The remaining
# steps compile contracts, or the tool that makes packages, or run a cluster.
define_stories checker install_all_packages alone checker::
define_stories hand-over install_all_packages alone failures::leaders::a_slow_primary_
define_stories contracts install_all_packages alone clients::contract_examples::
define_stories docker install_all_packages alone matrix::docker::
define_stories kubernetes install_all_packages alone matrix::kubernetes::
define_stories packages install_all_packages alone matrix::package:: matrix::production::
define_stories installed install_all_packages alone matrix::shares:: matrix::supplier:: _on_installed_nodes

define_stories upgrades-0.3 install_packages together _from_0_3
define_stories older-upgrades install_packages together failures::upgrades::
define_stories kafka-tools install_all_packages together matrix::tools::{kafka_,console,cluster_,share_}
define_stories applications install_all_packages together matrix::tools::
define_stories clients-of-members install_all_packages together matrix::joined::
define_stories other-clients install_all_packages together matrix::
define_stories suites install_all_packages together suites::
define_stories failures install_all_packages together failures::
define_stories files install_all_packages together files::
define_stories other-stories install_all_packages together

lint_other_languages() {
    install_packages
    .ci/lint
}

lint_rust() {
    cargo clippy --workspace --all-targets --features waybill-compat-tests/programs,waybill-pbft/guards -- -D warnings
    # The core alone, as the nodes use it: `no_std`, without the simulator.
    cargo check -p waybill-pbft --no-default-features
}

run_default_tests() {
    install_packages
    run_tests cargo test --workspace
}

run_stories() {
    local name=$1 installer=$2 mode=$3 selection
    read -r -a selection <<<"${story_filters[$name]} ${story_skips[$name]}"
    [ "$mode" = together ] || selection+=(--test-threads=1)
    "$installer"
    run_tests cargo test --workspace --test stories -- --ignored "${selection[@]}"
}

count_instructions() {
    install_all_packages
    # The baseline is of the test build, which has other features than `cargo build` would choose.
    cargo test --workspace --no-run
    "$target/debug/examples/instructions"
}

# This builds the program `sim` too.
build_simulator() {
    cargo test --profile sim -p waybill-sim --test scenarios --no-run
}

run_slow_scenarios() {
    run_tests cargo test --profile sim -p waybill-sim --test scenarios -- --ignored
}

search_seeds() {
    build_simulator
    run_logged "$target/sim/sim" search --from "$1" --to "$2" --twice
}

# Cargo is asked for the test binaries, so that a new one needs no line here.
run_other_ignored_tests() {
    local names binaries
    install_all_packages
    names=$(cargo metadata --no-deps --format-version 1 | python3 -c '
import json, sys
targets = [target for package in json.load(sys.stdin)["packages"] for target in package["targets"]]
print(*sorted({target["name"] for target in targets if target["kind"] == ["test"]} - {"stories", "scenarios"}))')
    read -r -a binaries <<<"$names"
    run_tests cargo test --workspace --no-fail-fast --lib "${binaries[@]/#/--test=}" -- --ignored --skip=::full_run::
}
