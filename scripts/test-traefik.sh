#!/usr/bin/env bash
# test-traefik.sh [ROUNDS] [SEED]: gives the same labels and requests to Essaim's proxy and to a real Traefik (test/traefik).
#
# Each round has 25 generated routers and 200 generated requests; the default is 100 rounds. Needs root.
# Traefik and oauth2-proxy come from the PATH, or else from conda-forge, which needs micromamba.
ROUNDS=${1:-100} SEED=${2:-1} exec "$(dirname "$0")/test.sh" --complete --no-repeat traefik
