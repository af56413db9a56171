#!/usr/bin/env bash
# Runs test/laptop: the README's commands, as a user who has Docker, and neither root nor Node.js. The tests themselves
# need root, Debian's mirror and npm's registry. Arguments go to `node --test`.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
export ESSAIM_TEST_CACHE=${ESSAIM_TEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/essaim}
scripts/install-modules.sh
scripts/install-test-packages.sh laptop
test/laptop/base-image.sh >/dev/null
test/apps/build-image.sh postgres >/dev/null

# The test has its own network namespace. These two sockets are its only way out.
export ESSAIM_TEST_RELAYS
ESSAIM_TEST_RELAYS=$(mktemp -d /var/tmp/relays.XXXXXX)
trap 'kill $(jobs -p); rm -rf "$ESSAIM_TEST_RELAYS"' EXIT
# npm opens hundreds of connections, so each name is resolved only once.
relay() { socat "UNIX-LISTEN:$ESSAIM_TEST_RELAYS/$1,fork,backlog=1024" "TCP:$(getent ahostsv4 "$2" | awk 'NR == 1 { print $1 }'):$3" & }
relay debian deb.debian.org 80
relay npm registry.npmjs.org 443
for name in quickstart npm-test; do
  test/kit/own-machine.sh "laptop-$$" node_modules/.bin/node --test --test-reporter=spec "$@" test/laptop/$name.test.ts
done
