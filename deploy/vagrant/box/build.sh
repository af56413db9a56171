#!/bin/sh
# build.sh PROVIDER ARCHITECTURE PUBLIC_KEY: builds a Vagrant box from Debian's archive, and writes it to standard output.
# PROVIDER is libvirt or virtualbox, and ARCHITECTURE is amd64 or arm64. PUBLIC_KEY is the file with Vagrant's SSH key.
# Uses this system's tools if it has them, and Docker otherwise. It needs no root, and also runs on macOS.
set -eu
here=$(CDPATH='' cd "$(dirname "$0")" && pwd)
provider=$1 architecture=$2 key=$(cat "$3")
TOOLS='mmdebstrap debian-archive-keyring uidmap fakeroot e2fsprogs fdisk mtools qemu-utils'
PATH=$PATH:/usr/sbin:/sbin

# With Essaim's dependencies in the box, each machine does not have to download them.
depends=$(sed -n 's/ ([^)]*)//g; s/^Depends: //p' "$here/../../package/debian/essaim/control")
set -- "$provider" "$architecture" "$key" "$depends"

can_build_here() {
  for program in mmdebstrap fakeroot mke2fs sfdisk mformat qemu-img; do
    command -v $program >/dev/null || return 1
  done
  [ -e /usr/share/keyrings/debian-archive-keyring.gpg ] || return 1
  # Other users than root need a user namespace, which some systems do not allow.
  [ "$(id -u)" = 0 ] || mmdebstrap --unshare-helper true >/dev/null 2>&1
}

if can_build_here; then
  exec "$here/assemble.sh" "$@"
elif docker version >/dev/null 2>&1; then
  # The container has no privileges and no mounts. The scripts enter on standard input, and the box leaves on standard
  # output, which must not go to Docker's log.
  (cd "$here" && COPYFILE_DISABLE=1 tar -cf - ./*) |
    docker run --rm --interactive --init --log-driver none --platform "linux/$architecture" --workdir /box \
      --env DEBIAN_FRONTEND=noninteractive debian:12-slim sh -ec "
        tar --extract --no-same-owner --warning=no-unknown-keyword
        apt-get update -qq >&2
        apt-get install -y -qq --no-install-recommends $TOOLS >/dev/null
        exec ./assemble.sh \"\$@\"" sh "$@"
else
  cat >&2 <<END
The box needs Docker or Debian's tools. Start Docker, and check that \`docker version\` works without sudo.
Or, on Debian and Ubuntu, allow user namespaces and run:

    sudo apt-get install $TOOLS
END
  exit 1
fi
