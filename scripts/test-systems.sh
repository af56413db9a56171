#!/usr/bin/env bash
# `npm run test:systems` builds a release, and installs it on each supported system. debootstrap creates the systems' root
# directories, which are cached for the next run. All systems use this machine's kernel.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
[ "$(id -u)" = 0 ] || { echo 'test:systems must run as root (debootstrap, namespaces)' >&2; exit 1; }
cache=${ESSAIM_TEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/essaim}
scripts/install-test-packages.sh systems
scripts/install-modules.sh
# The release is built here, because it downloads Node.js for the other architecture and the tests have no network.
work=$(mktemp -d)
trap 'gpgconf --homedir "$work" --kill all; rm -rf "$work"' EXIT
gpg --homedir "$work" --batch --quiet --passphrase '' --quick-generate-key 'Essaim test' ed25519 sign
export ESSAIM_TEST_RELEASE=$work/release
ESSAIM_SIGNING_KEY=$(gpg --homedir "$work" --armor --export-secret-keys) scripts/release.sh --draft --out "$ESSAIM_TEST_RELEASE"
[ $# -gt 0 ] || set -- bookworm trixie noble
for suite; do
  echo "==> $suite"
  ESSAIM_TEST_SYSTEM=$(test/kit/system-root.sh "$suite" "$cache")
  export ESSAIM_TEST_SYSTEM
  test/kit/own-machine.sh "$suite" node_modules/node/bin/node --test --test-timeout=600000 --test-reporter=spec test/systems/install.test.ts
done
