#!/usr/bin/env bash
# Installs Node.js and the npm packages, and starts the test runner. `npm test -- --help` lists its arguments.
set -euo pipefail
cd "$(dirname "$0")/.."
scripts/install-modules.sh
exec node_modules/node/bin/node test/runner/main.ts "$@"
