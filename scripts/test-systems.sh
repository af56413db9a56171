#!/usr/bin/env bash
# `npm run test:systems` tests the Debian package on each supported system. debootstrap creates the systems' root
# folders, which are cached for the next run. All systems use this machine's kernel.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
[ "$(id -u)" = 0 ] || { echo 'test:systems must run as root (debootstrap, namespaces)' >&2; exit 1; }
cache=${ESSAIM_TEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/essaim}
scripts/install-test-packages.sh systems
scripts/install-modules.sh
node_modules/node/bin/node scripts/build.ts
[ $# -gt 0 ] || set -- bookworm trixie noble
for suite; do
  echo "==> $suite"
  ESSAIM_TEST_SYSTEM=$(test/kit/system-root.sh "$suite" "$cache")
  export ESSAIM_TEST_SYSTEM
  test/kit/own-machine.sh "$suite" node_modules/node/bin/node --test --test-timeout=600000 --test-reporter=spec test/systems/install.test.ts
done
