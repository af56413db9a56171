#!/bin/sh
# `npm run package` builds the Debian packages from the current sources; deploy/package/main.ts has the options.
# It needs only Node.js and npm, and also runs on macOS. It always rebuilds, so a package is never out of date.
set -eu
root=$(CDPATH='' cd "$(dirname "$0")/.." && pwd)
node=$root/node_modules/node/bin/node
. "$root/scripts/build-lock.sh"
lock_build "$root"
"$root/scripts/install-modules.sh"
"$node" "$root/scripts/build.ts"
"$node" "$root/deploy/package/main.ts" "$@"
