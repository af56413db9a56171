#!/usr/bin/env bash
# Runs the tests of the HTTP ingress with HAProxy 3.0 of Debian 13. CI uses the machine's own HAProxy.
set -euo pipefail
cd "$(dirname "$0")/.."
scripts/install-test-packages.sh haproxy-3
files=/usr/local/lib/essaim-tests/haproxy-3/usr
libraries=$(echo "$files"/lib/*-linux-gnu)
bin=$(mktemp -d)
trap 'rm -r "$bin"' EXIT
# It needs the C library of its release, and so that release's loader.
printf '#!/bin/sh\nexec %s --library-path %s %s "$@"\n' "$libraries"/ld-linux-*.so.? "$libraries" "$files/sbin/haproxy" >"$bin/haproxy"
chmod +x "$bin/haproxy"
PATH=$bin:$PATH test/kit/own-machine.sh haproxy-3 sh -c \
  'haproxy -v | grep "version 3" && node_modules/.bin/node --test --test-concurrency=1 test/integration/ingress/*.test.ts'
