#!/usr/bin/env bash
# Runs the tests. HACKING.md describes the parts. `npm test -- unit` runs one part, `npm test -- volumes`
# one feature, and `npm test -- FILE...` these files.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
node=node_modules/node/bin/node

WITHOUT_ROOT=(types generated lint unit sim build)
ROOT_FOLDERS=(test/chaos test/e2e test/escape test/integration)
# Files of these folders that only the parts `slow` and `slowest` run, so that `npm test` and CI stay short.
SLOW_LISTS=(test/slow.txt test/slowest.txt)
# If more files than this run out of time, the cause is not the load, and none is repeated.
REPEATS=4

# Runs the given test files. $1: number of files to run in parallel.
run() {
  local concurrency=$1 limit_ms=600000
  shift
  # One case of these repeats a fault many times.
  [[ ${*: -1} != test/long/* ]] || limit_ms=3600000
  "$node" --import "$PWD/test/kit/compile-cache.ts" --test --test-concurrency="$concurrency" --test-timeout=$limit_ms \
    --test-reporter=spec --test-reporter-destination=stdout \
    --test-reporter=./test/kit/skip-reporter.ts --test-reporter-destination=stderr "$@"
}

# Stores the test files in the given folders in the array `files`.
find_files() {
  mapfile -t files < <(find "$@" -name '*.test.ts' | sort)
  [ ${#files[@]} -gt 0 ] || { echo "no tests below $*" >&2; exit 1; }
}

listed_in() { grep -h '^test/' "$@"; }

# Prints the path of a file's output. NAME.kinds has the kinds of its failures, and NAME.failed its name if it failed.
result_of() { echo "$results/$(tr -c 'a-z0-9\n' - <<<"${1%.test.ts}")"; }

# Prints the command that repeats these files.
print_again() { echo "run again: $({ env | grep -E '^(ESSAIM_TEST_(SEED|RUNTIME)|SEED)=' || true; } | sort | tr '\n' ' ')npm test -- $*"; }

# Runs one file on a simulated machine of its own, and prints its output in one piece.
run_one() {
  local file=$1 status=0 began=$SECONDS result
  result=$(result_of "$file")
  test/kit/own-machine.sh "${result##*/}" bash -c 'run 1 "$@"' run \
    --test-reporter=./test/kit/failure-reporter.ts --test-reporter-destination="$result.kinds" "$file" \
    >"$result" 2>&1 </dev/null || status=$?
  { printf '\n--> %s (%d s)\n' "$file" $((SECONDS - began)); cat "$result"; } | flock "$results" cat
  if [ $status -eq 0 ]; then rm -f "$result.failed"; else echo "$file" >"$result.failed"; fi
  return $status
}

# Clusters that run in parallel can slow each other down until a wait ends. So a file is repeated alone if time-outs
# were its only failures. A state that never comes is no time-out (test/kit/time-out.ts). A wrong result is never
# repeated, and neither are attacks and chaos: an escape or a lost write that happens every second time is a bug.
may_repeat() {
  case $1 in test/escape/* | test/chaos/*) return 1 ;; esac
  [ "$(sort -u "$(result_of "$1").kinds" 2>/dev/null)" = time-out ]
}

# Runs the files in `files`, one more at a time than there are processors, because the tests often wait.
run_apart() {
  local results late=()
  results=$(mktemp -d)
  export node results ESSAIM_TEST_OVERTIME=1
  export -f run run_one result_of
  if printf '%s\n' "${files[@]}" | xargs -P "$(($(nproc) + 1))" -I{} bash -c 'run_one {}'; then rm -r "$results"; return; fi
  for each in $(cat "$results"/*.failed); do if may_repeat "$each"; then late+=("$each"); fi; done
  [ ${#late[@]} -gt $REPEATS ] || for each in "${late[@]}"; do
    run_one "$each" || continue
    printf '\nUNSTABLE: %s ran out of time beside other files, and passed alone\n' "$each"
    # The nightly run exists to find such files.
    [ -z "${ESSAIM_TEST_STRICT:-}" ] || echo "$each" >"$(result_of "$each").failed"
  done
  if ! compgen -G "$results/*.failed" >/dev/null; then rm -r "$results"; return; fi
  for each in "$results"/*.failed; do
    printf '\nFAILED: %s\n' "$(cat "$each")"
    sed -n '/^✖ failing tests:/,$p' "${each%.failed}"
    print_again "$(cat "$each")"
  done
  rm -r "$results"
  exit 1
}

# Two files need the processors for themselves. One sends a fixed number of requests a second. In the other, each node must
# find another manager within the 3 s after which it counts as down.
run_long() {
  local alone=(test/long/{five-managers,http-under-load}.test.ts) file status=0
  mapfile -t files < <(find test/long -name '*.test.ts' | sort | grep -vxFf <(printf '%s\n' "${alone[@]}"))
  (run_apart) || status=1
  for file in "${alone[@]}"; do
    files=("$file")
    (run_apart) || status=1
  done
  return $status
}

# Runs the given files of any level. Without root, it leaves out those that need it.
run_files() {
  local plain=() status=0
  files=()
  for each in "$@"; do
    case $each in test/unit/* | test/scenarios/* | test/compliance/*) plain+=("$each") ;; *) files+=("$each") ;; esac
  done
  [ ${#plain[@]} -eq 0 ] || run "$(nproc)" "${plain[@]}" || { status=1; print_again "${plain[@]}"; }
  [ ${#files[@]} -gt 0 ] || return $status
  if [ $UID -ne 0 ]; then echo "left out: ${#files[@]} files that need root"; [ ${#plain[@]} -gt 0 ] && return $status; return 1; fi
  "$node" scripts/build.ts && (run_apart) && return $status
}

# Runs the simulations and the files of a feature, except those in test/long.
run_feature() {
  local all status=0 parts=()
  all=$("$node" test/kit/features.ts "$1")
  case $1 in services) parts=(cluster) ;; nodes) parts=(raft cluster roles) ;; volumes) parts=(volumes replication) ;; esac
  for each in "${parts[@]}"; do "$node" test/sim/main.ts --part "$each" --seeds 1..3 || status=1; done
  # shellcheck disable=SC2046 # the names have no spaces
  run_files $(grep -v '^test/long/' <<<"$all") || status=1
  if grep -q '^test/long/' <<<"$all"; then echo "its long tests: npm test -- $(grep '^test/long/' <<<"$all" | xargs)"; fi
  return $status
}

is_feature() { grep -qxF -- "$1" <<<"$("$node" test/kit/features.ts)"; }

part() {
  case "$1" in
    types) npm run -s check:types ;;
    lint) npm run -s lint ;;
    generated) scripts/generate.sh --check ;;
    unit) find_files test/unit test/scenarios test/compliance; run "$(nproc)" "${files[@]}" ;;
    sim) grep '^--' test/sim/seeds.txt | xargs -L 1 -P "$(nproc)" "$node" --import ./test/kit/compile-cache.ts test/sim/main.ts ;;
    build) "$node" scripts/build.ts ;;
    quick) mapfile -t files < <(find "${ROOT_FOLDERS[@]}" -name '*.test.ts' | sort | grep -vxFf <(listed_in "${SLOW_LISTS[@]}")); run_apart ;;
    slow | slowest) mapfile -t files < <(listed_in "test/$1.txt"); run_apart ;;
    integration | e2e | apps | chaos | escape) find_files "test/$1"; run_apart ;;
    long) run_long ;;
    escape-runc) export ESSAIM_TEST_RUNTIME=runc; find_files test/escape; run_apart ;;
    # The other parts include these files. These pages name them.
    attacks) mapfile -t files < <(grep -ohP '\| `\K(unit|integration|e2e)/\S+\.test\.ts' docs/reference/{security,advisories}.md | sed 's|^|test/|' | sort -u); run_apart ;;
    files) run_files "${given_files[@]}" ;;
    *) is_feature "$1" || { echo "'$1' is neither a part nor a feature; HACKING.md lists them" >&2; exit 1; }; run_feature "$1" ;;
  esac
}

[ $# -gt 0 ] || set -- "${WITHOUT_ROOT[@]}" quick
given_files=()
parts=()
for each in "$@"; do
  if [[ $each != *.test.ts ]]; then parts+=("$each"); continue; fi
  [ -f "$each" ] || { echo "no such file: $each" >&2; exit 1; }
  given_files+=("$(realpath --relative-to=. "$each")")
done
set -- "${parts[@]}" ${given_files[0]:+files}
[ $UID -ne 0 ] || scripts/install-test-packages.sh
[ $UID -ne 0 ] || [[ " $* ${given_files[*]}" != *[\ /]long[\ /]* ]] || scripts/install-test-packages.sh long
scripts/install-modules.sh
failed=()
left_out=()
# ESLint takes minutes on one processor, so the next parts run beside it. Its output follows theirs.
start_lint() {
  lint_output=$(mktemp)
  part lint >"$lint_output" 2>&1 &
  lint_pid=$!
}
finish_lint() {
  [ -n "${lint_pid:-}" ] || return 0
  wait "$lint_pid" || failed+=(lint)
  printf '\n==> lint (ended by %d s)\n' $SECONDS
  cat "$lint_output"
  rm "$lint_output"
  lint_pid=
}
for each in "$@"; do
  if [ $UID -ne 0 ] && [[ " ${WITHOUT_ROOT[*]} files " != *" $each "* ]] && ! is_feature "$each"; then left_out+=("$each (needs root)"); continue; fi
  if [ $UID -ne 0 ] && [ "$each" = generated ] && ! command -v protoc >/dev/null; then left_out+=("$each (needs protoc)"); continue; fi
  case $each in
    lint) start_lint; continue ;;
    unit | sim) ;;
    *) finish_lint ;;
  esac
  printf '\n==> %s (at %d s)\n' "$each" $SECONDS
  # Continue after a failed part, to report all failures. After a failed build, the other parts cannot run.
  (part "$each") && continue
  failed+=("$each")
  [ "$each" != build ] || break
done
finish_lint
printf '\nended after %d s\n' $SECONDS
for each in "${left_out[@]}"; do echo "left out: $each"; done
if [ ${#failed[@]} -gt 0 ]; then
  printf 'failed: %s\n' "${failed[*]}" >&2
  exit 1
fi
# A run that was asked only for parts that it cannot run has tested nothing.
[ ${#left_out[@]} -lt $# ]
