#!/usr/bin/env bash
# Fuzzes Essaim's own routes with Schemathesis, which it installs from PyPI. Needs root.
# Arguments go to "schemathesis run", such as --seed N, --max-examples N or --include-path /history.
set -euo pipefail
cd "$(dirname "$0")/.."
version=4.32.5
environment=$PWD/out/schemathesis-$version
if [ ! -x "$environment/bin/schemathesis" ]; then
  python3 -c 'import ensurepip' 2>/dev/null || { apt-get update -qq && apt-get install -y -qq python3-venv; }
  python3 -m venv "$environment"
  "$environment/bin/pip" install --quiet "schemathesis==$version"
fi
node_modules/.bin/node scripts/build.ts
exec test/kit/own-machine.sh "openapi-$$" node_modules/.bin/node test/fuzz/openapi.ts "$environment/bin/schemathesis" "$@"
