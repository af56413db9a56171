#!/usr/bin/env bash
# Builds the package that the machines install, unless it is newer than its sources. $1: the package file.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/../.."
package=$1
directory=$(dirname "$package")
mkdir -p "$directory"
# Vagrant starts machines in parallel, so several of these scripts can run at once.
exec 9>"$directory/lock"
flock 9
sources=(src dashboard proto/gen bin deploy/{package,systemd,examples,remove-node.sh} scripts package-lock.json)
if [ -e "$package" ] && [ -z "$(find "${sources[@]}" -newer "$package" -print -quit)" ]; then
  exit
fi
scripts/install-modules.sh
node_modules/node/bin/node scripts/build.ts
# zstd compresses and decompresses fast.
node_modules/node/bin/node deploy/package/main.ts --compression zstd --out "$directory/new"
mv "$directory"/new/essaim_*.deb "$package"
rm -r "$directory/new"
