#!/bin/sh
# npm runs this before it packs Essaim, as for `npm install GIT-URL`, and after `npm install` in a checkout.
set -eu
CDPATH='' cd "$(dirname "$0")/.."

# For a git URL, npm first starts another `npm install` in its temporary clone, and runs this script again afterwards.
if [ -n "${_PACOTE_NO_PREPARE_:-}" ]; then
  # That one inherits --global, and so replaces the package's directory with a link to the clone, which is deleted later.
  # No dependency is lost with the directory: npm unpacks a package that has `bundleDependencies` before all others.
  if [ "${npm_config_global:-}" = true ]; then
    installed=$(npm root --global)/essaim
    if [ -L "$installed" ]; then rm "$installed" && mkdir "$installed"; fi
  fi
  exit
fi

node=node_modules/node/bin/node
[ -x $node ] && [ -d node_modules/esbuild ] || npm_config_global=false scripts/install-modules.sh
$node scripts/build.ts
