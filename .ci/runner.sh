# shellcheck shell=bash
# How .ci/run and .ci/full run a step, and remember that it has passed. .ci/steps.sh has the steps.

target=${CARGO_TARGET_DIR:-target}
mkdir -p "$target"

# No second build reuses what incremental compilation keeps, and it is large.
export CARGO_INCREMENTAL=0
export RUST_BACKTRACE=1
# Registries drop connections.
export CARGO_NET_RETRY=8 npm_config_fetch_retries=5
# Earlier releases never change, so a machine builds them once.
export WAYBILL_RELEASES=${WAYBILL_RELEASES:-${XDG_CACHE_HOME:-$HOME/.cache}/waybill/releases}
# Whatever this run starts inherits this mark, by which `end_leftover_nodes` knows it.
export CI_RUN_MARK="$$-$RANDOM"

# The names of the steps, in the order in which .ci/full runs them, and the command of each.
steps=()
declare -A step_commands=()

# Defines a step: its name, and then its command. No word of the command may have a space.
define_step() {
    steps+=("$1")
    step_commands[$1]=${*:2}
}

# Runs the step with this name, and remembers whether it has passed. Leaves its exit status in `step_status`, and its
# processor time in `step_processor_s`.
#
# Never call this in a condition, such as before `||`: Bash would then ignore `set -e` in the step, and only the step's
# last command could fail it.
run_step() {
    local step=$1 began_s=$SECONDS command hash user_s system_s
    local times="$target/ci-$step.times" TIMEFORMAT='%0U %0S'
    read -r -a command <<<"${step_commands[$step]}"
    hash=$(source_hash)
    rm -f "$target/ci-passed/$hash/$step"
    echo
    echo "== $step (at $SECONDS s)"

    # The outer subshell keeps the time of a step in the background out of this one's.
    set +e
    (time { (set -e; "${command[@]}") 2>&3 3>&-; }) 3>&2 2>"$times"
    step_status=$?
    set -e
    read -r user_s system_s < <(tail -n 1 "$times")
    rm "$times"
    step_processor_s=$((user_s + system_s))

    local cost="$((SECONDS - began_s)) s, $step_processor_s processor seconds"
    if [ "$step_status" != 0 ]; then
        echo "== $step has FAILED with status $step_status ($cost)"
    elif [ "$hash" != "$(source_hash)" ]; then
        echo "== $step has passed, but that is not remembered, because the source has changed meanwhile ($cost)"
    else
        mkdir -p "$target/ci-passed/$hash"
        echo "$cost" >"$target/ci-passed/$hash/$step"
        echo "== $step has passed ($cost)"
    fi
}

# Whether a step has passed for a source: `has_passed HASH STEP`.
has_passed() {
    [ -e "$target/ci-passed/$1/$2" ]
}

# Hashes the names, modes and contents of all files that git does not ignore, whether they are committed or not. Variables
# such as WAYBILL_BIN count too, because they change what the tests test.
source_hash() {
    {
        git ls-files -z --cached --others --exclude-standard | LC_ALL=C sort -zu |
            tar --create --file=- --null --no-recursion --files-from=- --ignore-failed-read --warning=no-failed-read \
                --format=gnu --mtime=@0 --owner=0 --group=0 --numeric-owner --hard-dereference || exit
        env | sed -n '/^WAYBILL_RELEASES=/d; /^WAYBILL_/p' | LC_ALL=C sort
    } | sha256sum | cut -c -16
}

# Kills the nodes that this run's tests have left behind, such as those of a test that reached its time limit.
end_leftover_nodes() {
    local environment pid program
    program=$(realpath -m "$target/debug/waybill")
    for environment in /proc/[0-9]*/environ; do
        pid=${environment#/proc/} pid=${pid%/environ}
        [ "/proc/$pid/exe" -ef "$program" ] || continue
        grep -qz "^CI_RUN_MARK=$CI_RUN_MARK\$" "$environment" 2>/dev/null || continue
        echo "still running at the end: process $pid" >&2
        kill -KILL "$pid" 2>/dev/null || true
    done
}

# Runs a command that tests something, and keeps its output in the step's log. After a failure, the reasons come last.
# The time limit is for a test that hangs where none should: each wait in the tests has a limit of its own.
run_logged() {
    local log="$target/ci-$step.log" status=0
    timeout --kill-after=10s 60m "$@" 2>&1 | tee "$log" || status=$?
    [ "$status" != 0 ] || return 0
    print_kept_logs "$log" || true
    echo
    echo "== why tests failed"
    awk '/^thread .* panicked at / { left = 6 } /^(stack backtrace:|$)/ { left = 0 }
        left-- > 0 { print substr($0, 1, 1500) }' "$log"
    return "$status"
}

# Runs `cargo test`, and fails if it has selected no test, so that a step cannot pass because its tests were renamed.
run_tests() {
    run_logged "$@"
    grep -a -q '^test result: ok\. [1-9]' "$target/ci-$step.log" || { echo "$step has found no test" >&2 && return 1; }
}

# The machine may be gone when somebody reads the output, so this prints the logs that failed tests have kept. Of a long
# one, these are the last warnings and errors and its end.
print_kept_logs() {
    local log lines=300
    sed -n 's/^--- whole log: //p' "$1" | sort -u | while read -r log; do
        echo
        echo "== $log"
        head -n "-$lines" "$log" | grep -a -E 'WARN|ERROR|panicked' | tail -n "$lines" | cut -c -1500 || true
        tail -n "$lines" "$log" | cut -c -1500 || true
    done
}
