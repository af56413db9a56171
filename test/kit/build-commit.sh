#!/usr/bin/env bash
# build-commit.sh COMMIT DIRECTORY: builds a commit of this repository. It uses this checkout's npm packages, because tests
# have no network.
set -euo pipefail
root=$(dirname "$(readlink -f "$0")")/../..
git -C "$root" cat-file -e "$1^{commit}" || { echo "commit $1 is missing: run git fetch --unshallow" >&2; exit 1; }
rm -rf "$2"
mkdir -p "$2"
git -C "$root" archive "$1" | tar -x -C "$2"
ln -s "$(readlink -f "$root/node_modules")" "$2/node_modules"
# So its package gets this checkout's Node.js too.
checksums=deploy/package/modules.ts
for architecture in amd64 arm64; do
  line="^  $architecture: '[0-9a-f]\{64\}',$"
  sed -i "s/$line/$(grep "$line" "$root/$checksums")/" "$2/$checksums"
done
"$root/node_modules/node/bin/node" "$2/scripts/build.ts"
