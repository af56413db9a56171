#!/usr/bin/env bash
# nightly.sh [STEP...]: runs the tests that take too long for every change, with new seeds. Needs root.
# Each step can run alone. `--list` prints their names.
#
# SEED repeats a night. MINUTES (default 10) sets the length of the steps that could run for ever.
# At the end, it prints the command that repeats each failure. docs/design/testing.md describes the suites.
set -uo pipefail
shopt -s extglob
cd "$(dirname "$(readlink -f "$0")")/.."
export PATH=$PWD/node_modules/.bin:$PATH CI=true
seed=${SEED:-$((SRANDOM % 2000000000 + 1))}
minutes=${MINUTES:-10}
logs=out/nightly
seeded="SEED=$seed ESSAIM_TEST_SEED=$seed"
seeds() { echo "--seeds $seed..$((seed + $1 * minutes))"; }

run_tests='npm test -- --complete --no-repeat'

STEPS=(
  sim fuzz chaos chaos-replicated seeded compose traefik haproxy-3 escape-runc escape-unchecked apps apps-runc
  rest-integration rest-escape rest-data rest-stacks rest-cluster
  long-data long-replication long-stacks long-machines long-cluster long-undo openapi dockerfiles cgroup-v2
  sweep-{startup,manager,run,exec,connect,release,prune,move,backup,restore,point,join}
)
# Prints the step of a file that is not in the gate. The last pattern takes all other files.
step_of() {
  case $1 in
    test/long/undo.test.ts) echo long-undo ;;
    test/long/*@(replicated|patroni)*) echo long-replication ;;
    test/long/*@(backup|backrest|data|moves|restore|set-back|volume)*) echo long-data ;;
    test/long/*@(machines|install|migrate)*) echo long-machines ;;
    test/long/*@(dashboard|deployer|git|public|release)*) echo long-stacks ;;
    test/long/*) echo long-cluster ;;
    test/apps/*) echo apps ;;
    test/integration/* | test/traefik/*) echo rest-integration ;;
    test/escape/*) echo rest-escape ;;
    *@(backup|data|moves|restore|volume)*) echo rest-data ;;
    *@(command|dashboard|git|http|incidents|metrics|release|stack)*) echo rest-stacks ;;
    *) echo rest-cluster ;;
  esac
}
files_of() {
  for file in $(node test/runner/main.ts --list rest); do
    [ "$(step_of "$file")" != "$1" ] || printf '%s ' "$file"
  done
}
# Prints the command of a step.
command_of() {
  case $1 in
    sim) echo "failed=0; for each in 'raft $(seeds 10)' 'cluster $(seeds 5)' 'roles $(seeds 100)' 'volumes $(seeds 10)'" \
      "'releases $(seeds 3)' 'replication $(seeds 200)' 'packing $(seeds 10)' 'moves $(seeds 100)'" \
      "'stops $(seeds 3)' 'mixed $(seeds 10)' 'corruption $(seeds 50)'; do npm run -s sim -- --part \$each || failed=1; done; [ \$failed = 0 ]" ;;
    fuzz) echo "test/kit/own-machine.sh fuzz-$seed npm run -s fuzz -- --all --seconds $((60 * minutes)) --seed $seed" ;;
    openapi) echo "scripts/fuzz-openapi.sh --seed $seed --max-examples $((20 * minutes))" ;;
    chaos) echo "npm run -s chaos -- --managers 3 --workers 2 --minutes $((2 * minutes)) --seed $seed" ;;
    chaos-replicated) echo "npm run -s chaos -- --managers 3 --workers 2 --minutes $minutes --seed $((seed + 1)) --driver replicated" ;;
    sweep-*) echo "npm run -s sweep -- --operations ${1#sweep-} --minutes $((3 * minutes)) --seed $seed" ;;
    seeded) echo "$seeded $run_tests $(grep -rlE --include='*.test.ts' "env\['(ESSAIM_TEST_)?SEED'\]" test/{unit,integration,e2e} | sort | xargs)" ;;
    dockerfiles) echo "FIRST_SEED=$seed CASES=$((30 * minutes)) test/kit/own-machine.sh dockerfiles-$seed node --test test/integration/daemon/dockerfiles.test.ts" ;;
    compose) echo "$seeded HISTORIES=10 ROUNDS=$(((2 * minutes + 4) / 5)) test/kit/own-machine.sh compose-$seed node test/e2e/same-as-compose.test.ts" ;;
    traefik) echo "npm run -s test:traefik -- $((10 * minutes)) $seed" ;;
    haproxy-3) echo "$seeded SCALE=$minutes npm run -s test:haproxy-3" ;;
    cgroup-v2) echo npm run -s test:vm -- test/e2e/tour.test.ts test/integration/runtime/figures.test.ts \
      test/integration/engine/{containers,memory-survivors}.test.ts test/vm/memory-swap.test.ts ;;
    escape-* | apps) echo "$seeded $run_tests $1" ;;
    # inside.test.ts compares crun with runc.
    apps-runc) echo "$seeded ESSAIM_TEST_RUNTIME=runc $run_tests" test/apps/!(inside).test.ts ;;
    rest-*) echo "$seeded $run_tests $(files_of "$1")" ;;
    long-*) echo "$seeded ROUNDS=$minutes ESSAIM_TEST_ROUNDS=$((2 * minutes)) $run_tests $(files_of "$1")" ;;
  esac
}

[ "${1:-}" != --list ] || { printf '%s\n' "${STEPS[@]}"; exit; }
[ $# -gt 0 ] || set -- "${STEPS[@]}"
for step in "$@"; do
  [[ " ${STEPS[*]} " == *" $step "* ]] || { echo "unknown step '$step': ${STEPS[*]}" >&2; exit 1; }
done
[ $UID -eq 0 ] || { echo 'the nightly tests need root' >&2; exit 1; }
scripts/install-test-packages.sh && scripts/test.sh build || exit 1
mkdir -p $logs
echo "seed $seed"
failed=()
for step in "$@"; do
  printf '\n==> %s (at %d s)\n' "$step" $SECONDS
  rm -rf "${logs:?}/$step"
  ESSAIM_TEST_LOGS=$PWD/$logs/$step bash -c "$(command_of "$step")" </dev/null 2>&1 | tee "$logs/$step.log" || failed+=("$step")
done
printf '\nseed %d ended after %d s; the logs are in %s\n' "$seed" $SECONDS $logs
for step in "${failed[@]}"; do
  printf '\nFAILED: %s\n' "$step"
  # Most steps name the single file or seed that has failed.
  { grep -a '^run again: ' "$logs/$step.log" || echo "run again: $(command_of "$step")"; } | sort -u
done
[ ${#failed[@]} -eq 0 ]
