#!/usr/bin/env bash
# `npm run docs` makes a site from the Markdown pages, in out/site. `npm run docs -- --serve` also serves it.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
[[ $* == '' || $* == --serve ]] || { echo 'usage: npm run docs [-- --serve]' >&2; exit 1; }
scripts/install-modules.sh
export PATH=$PWD/node_modules/.bin:$PATH

cd site
if ! cmp -s package-lock.json node_modules/.installed; then
  npm ci --ignore-scripts --no-audit --no-fund --loglevel=error
  cp package-lock.json node_modules/.installed
fi
node ../scripts/site/main.ts
node_modules/.bin/vitepress build
echo 'The site is in out/site. It needs a web server, such as "npm run docs -- --serve".'
[ $# -eq 0 ] || exec node_modules/.bin/vitepress preview
