#!/usr/bin/env bash
# system-mirror.sh ROOT: prints the directory of an apt repository for a root of system-root.sh. It has docker.io, podman and
# the dependencies of the essaim package. Reuses an existing one. Needs root and that system's mirror.
set -euo pipefail
root=$1
here=$(readlink -f "$0")
mirror=$root-mirror-$(sha256sum <"$here" | cut -c 1-12)
if [ -e "$mirror" ]; then echo "$mirror"; exit; fi
work=$(mktemp -d "$root-work.XXXXXX")
trap 'rm -rf "$work"' EXIT

mkdir -p "$work"/{lists,archives}/partial
options=(
  -qq -o APT::Sandbox::User=root -o Dir::Etc::SourceList="$root/etc/apt/sources.list" -o Dir::Etc::SourceParts=-
  -o Dir::State="$work" -o Dir::State::Status="$root/var/lib/dpkg/status" -o Dir::Cache="$work"
)
depends=$(sed -n 's/([^)]*)//g; s/,//g; s/^Depends: //p' "${here%/*}/../../deploy/package/debian/essaim/control")
apt-get "${options[@]}" update >&2
apt-get "${options[@]}" install --download-only --reinstall --no-install-recommends docker.io podman $depends >&2
(cd "$work/archives" && apt-ftparchive packages . >Packages)
mv "$work/archives" "$mirror"
echo "$mirror"
