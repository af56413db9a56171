#!/usr/bin/env bash
# Installs the working tree from a git URL with npm, into a project and globally, and tests both (test/npm).
# Needs root and the npm registry. The tests themselves have no network.
set -euo pipefail
cd "$(dirname "$0")/.."
scripts/install-modules.sh
work=$(mktemp -d /var/tmp/essaim-npm.XXXXXX)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"

repository=(git --git-dir "$work/essaim.git" --work-tree . -c user.name=Test -c user.email=test@example.org)
git init --quiet --bare "$work/essaim.git"
"${repository[@]}" add --all
"${repository[@]}" commit --quiet --message Test

mkdir "$work/project"
echo '{}' >"$work/project/package.json"
(cd "$work/project" && npm install "git+file://$work/essaim.git")
(cd "$work" && npm install --global --prefix "$work/global" "git+file://$work/essaim.git")
rm -rf "$work/essaim.git"

ESSAIM_TEST_INSTALLATIONS=$work test/kit/own-machine.sh "npm-$$" node_modules/.bin/node --test test/npm/install.test.ts
