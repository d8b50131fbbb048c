# The step runner of .ci/run, ci/full and ci/nightly, and the steps that they share. A step is a shell function.
# The caller is in the repository's root, and has CARGO_TARGET_DIR set.
target=$CARGO_TARGET_DIR
broker=$target/release/highwater
simulator=$target/release/highwater-sim
# Everything is compiled once, so incremental state would only cost time.
export CARGO_INCREMENTAL=0
# A test that lacks a prerequisite fails instead of being skipped.
export HIGHWATER_TEST_NO_SKIP=1

# What ./test and ci/lint install, beforehand: apt-get cannot run in two steps at once.
needs() { ci/needs zstd shellcheck; }
# The table of clients in docs/users/compatibility.md must match the installed versions and the cases.
install() { tests/clients/setup >/dev/null; tests/clients/table; }
# One command for each binary, as users build them: Cargo unifies features within a command.
build_broker() { cargo build --release --locked -p highwater; }
build_simulator() { cargo build --release --locked -p highwater-sim; }
build_testkit() { cargo build --release --locked -p highwater-testkit; }
suite() { tests/run --broker "$broker" -q "$@"; }

# Runs the steps, and then prints the table of their times, also if one has failed.
main() { # step...
  local step
  for step in ${*//+/ }; do
    declare -F "$step" >/dev/null || { echo "$0 has no step \`$step\`; its functions are the steps" >&2; exit 2; }
  done
  times_file=$(mktemp)
  trap 'cat "$times_file"; rm "$times_file"' EXIT
  record_time STEP 'WALL S' 'CPU S'
  in_order "$@"
  echo "$0: all steps passed in $SECONDS s"
}

# Stops at the first step that fails. The steps of STEP+STEP run at the same time.
in_order() { # step...
  local step
  for step in "$@"; do
    if [[ $step == *+* ]]; then together ${step//+/ }; else timed "$step"; fi
  done
}

# Runs steps at the same time, and prints the output of each in one piece, that of failed steps last.
together() { # step...
  local directory failed=() step; directory=$(mktemp -d)
  local -A pids
  for step in "$@"; do
    timed "$step" >"$directory/$step" 2>&1 &
    pids[$step]=$!
  done
  for step in "$@"; do
    if wait "${pids[$step]}"; then cat "$directory/$step"; else failed+=("$step"); fi
  done
  for step in "${failed[@]}"; do
    cat "$directory/$step"
    echo "== $step: FAILED"
  done
  rm -rf "$directory"
  [ ${#failed[@]} = 0 ]
}

timed() ( # step
  begun=$SECONDS
  echo "== $1"
  trap "record_time $1 FAILED" EXIT
  "$1"
  trap - EXIT
  # Fields 16 and 17 are the user and system time of the children that this subshell has waited for (proc(5)).
  read -ra stat </proc/self/stat
  record_time "$1" $((SECONDS - begun)) $(((stat[15] + stat[16]) / $(getconf CLK_TCK)))
)

record_time() { printf '%-20s %7s %7s\n' "$@" >>"$times_file"; }
