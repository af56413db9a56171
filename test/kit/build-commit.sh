#!/usr/bin/env bash
# build-commit.sh COMMIT DIRECTORY: builds a commit of this repository, with the Node.js and the npm packages that it had.
set -euo pipefail
root=$(dirname "$(readlink -f "$0")")/../..
git -C "$root" cat-file -e "$1^{commit}" || { echo "commit $1 is missing: run git fetch --unshallow" >&2; exit 1; }
rm -rf "$2"
mkdir -p "$2"
git -C "$root" archive "$1" | tar -x -C "$2"
"$2/scripts/install-modules.sh"
"$2/node_modules/node/bin/node" "$2/scripts/build.ts"
