#!/usr/bin/env bash
# `npm run mutation` installs Stryker in out/mutation, and runs test/mutation/main.ts. See docs/design/testing.md.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
if ! cmp -s test/mutation/package-lock.json out/mutation/node_modules/.installed; then
  mkdir -p out/mutation
  cp test/mutation/package{,-lock}.json out/mutation
  (cd out/mutation && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error)
  cp test/mutation/package-lock.json out/mutation/node_modules/.installed
fi
exec node_modules/.bin/node test/mutation/main.ts "$@"
