#!/usr/bin/env bash
# test-traefik.sh [ROUNDS] [SEED]: gives the same labels and requests to Essaim's proxy and to a real Traefik (test/traefik).
#
# Each round has 25 generated routers and 200 generated requests; the default is 100 rounds. Needs root and HAProxy.
# Traefik and oauth2-proxy come from the PATH, or else from conda-forge, which needs micromamba.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
scripts/install-modules.sh

programs=${XDG_CACHE_HOME:-$HOME/.cache}/essaim/traefik
export PATH=$PWD/node_modules/.bin:$PATH:$programs/bin
if ! command -v traefik >/dev/null || ! command -v oauth2-proxy >/dev/null; then
  command -v micromamba >/dev/null || { echo 'install traefik and oauth2-proxy, or micromamba' >&2; exit 1; }
  micromamba create --quiet --yes --prefix "$programs" --channel conda-forge traefik=3.7.1 oauth2-proxy=7.15.1
fi

export ROUNDS=${1:-100} SEED=${2:-1}
for file in test/traefik/*.test.ts; do
  test/kit/own-machine.sh "traefik-$$" node --test --test-reporter=spec "$file" </dev/null || failed=yes
done
[ -z "${failed:-}" ]
