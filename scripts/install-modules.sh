#!/usr/bin/env bash
# Installs the npm packages of package-lock.json, if they are missing or out of date. They include the version of Node
# that Essaim uses.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
node=node_modules/node/bin/node
stamp=node_modules/.installed

if [ ! -x $node ] || [ ! -e $stamp ] || ! cmp -s package-lock.json $stamp; then
  command -v npm >/dev/null || { echo 'npm is missing: apt-get install npm' >&2; exit 1; }
  echo 'installing the npm packages; this takes about a minute'
  # Skip install scripts: they would compile native code for minutes, although the packages contain it. Only Node's
  # script is needed, to download Node.
  npm ci --ignore-scripts --no-audit --no-fund --loglevel=error
  echo 'downloading Node.js'
  (cd node_modules/node && node installArchSpecificPackage)
  [ -x $node ] || { echo "$node is missing after npm ci" >&2; exit 1; }
  ln -sf ../node/bin/node node_modules/.bin/node
  cp package-lock.json $stamp
fi
