#!/usr/bin/env bash
# Prints the path of a root file system that stands in for the image debian:12-slim. Reuses an existing one.
# It uses the proxy of registries.ts, and trusts the certificate authorities that this machine's admin has added.
set -euo pipefail
cache=${ESSAIM_TEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/essaim}
archive=$cache/debian-slim-$(sha256sum <"$0" | cut -c 1-12).tar
proxy=http://172.17.0.1:3128
if [ ! -e "$archive" ]; then
  mkdir -p "$cache"
  work=$(mktemp -d "$cache/build.XXXXXX")
  trap 'rm -rf --one-file-system "$work"' EXIT
  root=$work/root
  debootstrap --variant=minbase bookworm "$root" http://deb.debian.org/debian >"$work/log" 2>&1 || { tail -n 20 "$work/log" >&2; exit 1; }
  # As in the official image, packages start no services, and install no manuals.
  printf '#!/bin/sh\nexit 101\n' | install -m 755 /dev/stdin "$root/usr/sbin/policy-rc.d"
  printf 'path-exclude /usr/share/%s/*\n' doc info locale man >"$root/etc/dpkg/dpkg.cfg.d/slim"
  echo force-unsafe-io >>"$root/etc/dpkg/dpkg.cfg.d/slim"
  rm -rf "$root"/usr/share/{doc,info,locale,man}/* "$root"/var/cache/apt/* "$root"/var/lib/apt/lists/*
  echo "Acquire::http::Proxy \"$proxy\";" >"$root/etc/apt/apt.conf.d/proxy"
  cp /etc/ssl/certs/ca-certificates.crt "$root/root/.authorities.crt"
  printf 'https-proxy=%s\ncafile=/root/.authorities.crt\n' $proxy >"$root/root/.npmrc"
  tar -c --numeric-owner -C "$root" -f "$work/root.tar" .
  mv "$work/root.tar" "$archive"
fi
echo "$archive"
