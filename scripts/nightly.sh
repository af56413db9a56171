#!/usr/bin/env bash
# nightly.sh [STEP...]: runs the tests that take too long for every change, with new seeds. Needs root and some hours.
#
# SEED repeats a night. MINUTES (default 10) sets the length of the steps that could run for ever.
# At the end, it prints the command that repeats each failure. docs/design/testing.md describes the steps.
set -uo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
export PATH=$PWD/node_modules/.bin:$PATH CI=true ESSAIM_TEST_STRICT=1
seed=${SEED:-$((SRANDOM % 2000000000 + 1))}
minutes=${MINUTES:-10}
logs=out/nightly
seeded="SEED=$seed ESSAIM_TEST_SEED=$seed"
seeds() { echo "--seeds $seed..$((seed + $1 * minutes))"; }

STEPS=(sim fuzz chaos chaos-replicated seeded traefik haproxy-3 escape-runc apps slowest long)
# Prints the command of a step.
command_of() {
  case $1 in
    sim) echo "failed=0; for each in 'raft $(seeds 10)' 'cluster $(seeds 5)' 'roles $(seeds 100)' 'volumes $(seeds 10)'" \
      "'releases $(seeds 3)' 'replication $(seeds 200)'; do npm run -s sim -- --part \$each || failed=1; done; [ \$failed = 0 ]" ;;
    fuzz) echo "test/kit/own-machine.sh fuzz-$seed npm run -s fuzz -- --all --seconds $((60 * minutes)) --seed $seed" ;;
    chaos) echo "npm run -s chaos -- --managers 3 --workers 2 --minutes $((2 * minutes)) --seed $seed" ;;
    chaos-replicated) echo "npm run -s chaos -- --managers 3 --workers 2 --minutes $minutes --seed $((seed + 1)) --driver replicated" ;;
    seeded) echo "$seeded npm test -- $(grep -rlE --include='*.test.ts' "env\['(ESSAIM_TEST_)?SEED'\]" test/{unit,integration,e2e} | sort | xargs)" ;;
    traefik) echo "npm run -s test:traefik -- $((10 * minutes)) $seed" ;;
    haproxy-3) echo "$seeded SCALE=$minutes npm run -s test:haproxy-3" ;;
    escape-runc | apps | slowest) echo "$seeded npm test -- $1" ;;
    long) echo "$seeded ROUNDS=$minutes ESSAIM_TEST_ROUNDS=$((2 * minutes)) npm test -- long" ;;
    *) echo "unknown step '$1': ${STEPS[*]}" >&2; return 1 ;;
  esac
}

[ $# -gt 0 ] || set -- "${STEPS[@]}"
for step in "$@"; do command_of "$step" >/dev/null || exit 1; done
[ $UID -eq 0 ] || { echo 'the nightly tests need root' >&2; exit 1; }
scripts/test.sh build || exit 1
# Without an S3 server and a forge, the only tests with real ones would be skipped.
for each in weed:seaweedfs gitea:gitea; do
  programs=${XDG_CACHE_HOME:-$HOME/.cache}/essaim/${each#*:}
  PATH=$PATH:$programs/bin
  if [[ " $* " == *' long '* ]] && ! command -v "${each%:*}" >/dev/null; then
    micromamba create --quiet --yes --prefix "$programs" --channel conda-forge "${each#*:}" ||
      { echo "install ${each#*:}, or micromamba" >&2; exit 1; }
  fi
done
rm -rf $logs
mkdir -p $logs
echo "seed $seed"
failed=()
for step in "$@"; do
  printf '\n==> %s (at %d s)\n' "$step" $SECONDS
  ESSAIM_TEST_LOGS=$PWD/$logs/$step bash -c "$(command_of "$step")" </dev/null 2>&1 | tee "$logs/$step.log" || failed+=("$step")
done
printf '\nseed %d ended after %d s; the logs are in %s\n' "$seed" $SECONDS $logs
for step in "${failed[@]}"; do
  printf '\nFAILED: %s\n' "$step"
  # Most steps name the single file or seed that has failed.
  { grep -a '^run again: ' "$logs/$step.log" || echo "run again: $(command_of "$step")"; } | sort -u
done
[ ${#failed[@]} -eq 0 ]
