#!/usr/bin/env bash
# Runs all tests that a change must pass. HACKING.md describes the parts. `npm test -- unit` runs one part.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
node=node_modules/node/bin/node

# Runs the given test files. $1: number of files to run in parallel.
run() {
  local concurrency=$1
  shift
  "$node" --test --test-concurrency="$concurrency" --test-timeout=600000 \
    --test-reporter=spec --test-reporter-destination=stdout \
    --test-reporter=./test/kit/skip-reporter.ts --test-reporter-destination=stderr "$@"
}

# Stores the test files in the given folders in the array `files`.
find_files() {
  mapfile -t files < <(find "$@" -name '*.test.ts' | sort)
  [ ${#files[@]} -gt 0 ] || { echo "no tests below $*" >&2; exit 1; }
}

# Runs each file on a separate simulated machine, because the tests create namespaces, mounts and cgroups, and check
# what remains. Runs one file more in parallel than there are processors, because the tests often wait.
#
# Clusters that run in parallel can slow each other down until a test exceeds its time limit. So a failed file runs a
# second time, alone, and only a second failure counts. These files are listed at the end. If more than $RETRIES files
# fail, the cause is not the load, and no file is repeated.
RETRIES=4
run_apart() {
  local results failures unstable=()
  results=$(mktemp -d)
  export node results
  export -f run run_one
  if printf '%s\n' "${files[@]}" | xargs -P "$(($(nproc) + 1))" -I{} bash -c 'run_one {}'; then rm -r "$results"; return; fi
  mapfile -t failures < <(cat "$results"/*.failed)
  if [ ${#failures[@]} -le $RETRIES ]; then
    for each in "${failures[@]}"; do
      printf '\n%s failed in parallel with other files; running it again alone\n' "$each"
      if run_one "$each"; then unstable+=("$each"); fi
    done
  fi
  for each in "${unstable[@]}"; do printf '\nUNSTABLE: %s failed in parallel with other files and passed alone\n' "$each"; done
  if [ ${#unstable[@]} -eq ${#failures[@]} ]; then rm -r "$results"; return; fi
  printf '\n%d of %d files failed\n' $((${#failures[@]} - ${#unstable[@]})) ${#files[@]}
  for each in "$results"/*.failed; do sed -n '/^✖ failing tests:/,$p' "${each%.failed}"; done
  rm -r "$results"
  exit 1
}

# Runs one file and prints its output in one piece. After a failure, NAME.failed contains the file's name.
run_one() {
  local file=$1 status=0 name
  name=$(tr -c 'a-z0-9\n' - <<<"${file%.test.ts}")
  test/kit/own-machine.sh "$name" bash -c 'run 1 "$0"' "$file" >"$results/$name" 2>&1 </dev/null || status=$?
  { printf '\n--> %s\n' "$file"; cat "$results/$name"; } | flock "$results" cat
  if [ $status -eq 0 ]; then rm -f "$results/$name.failed"; else echo "$file" >"$results/$name.failed"; fi
  return $status
}

part() {
  printf '\n==> %s\n' "$1"
  case "$1" in
    types) npm run -s check:types ;;
    lint) npm run -s lint ;;
    generated) scripts/generate.sh --check ;;
    unit) find_files test/unit test/scenarios test/compliance; run "$(nproc)" "${files[@]}" ;;
    sim) "$node" test/sim/main.ts --seeds 1..3 && "$node" test/sim/main.ts --part roles --seeds 4..100 ;;
    build) "$node" scripts/build.ts ;;
    integration) find_files test/integration; run_apart ;;
    e2e) find_files test/e2e; run_apart ;;
    chaos) find_files test/chaos; run_apart ;;
    escape) find_files test/escape; run_apart ;;
    escape-runc) export ESSAIM_TEST_RUNTIME=runc; find_files test/escape; run_apart ;;
    # The other parts include these files. These pages name them.
    attacks) mapfile -t files < <(grep -ohP '\| `\K(unit|integration|e2e)/\S+\.test\.ts' docs/reference/{security,advisories}.md | sed 's|^|test/|' | sort -u); run_apart ;;
    # These tests take too long to run for every change. See docs/design/testing.md.
    long) find_files test/long; run_apart ;;
    *) echo "unknown part '$1'" >&2; exit 1 ;;
  esac
}

scripts/install-test-packages.sh
scripts/install-modules.sh
[ $# -gt 0 ] || set -- types lint generated unit sim build integration escape e2e chaos
failed=()
for each in "$@"; do
  # Continue after a failed part, to report all failures. After a failed build, the other parts cannot run.
  (part "$each") || failed+=("$each")
  [ "$each" != build ] || [ ${#failed[@]} -eq 0 ] || [ "${failed[-1]}" != build ] || break
done
if [ ${#failed[@]} -gt 0 ]; then
  printf '\nfailed: %s\n' "${failed[*]}" >&2
  exit 1
fi
