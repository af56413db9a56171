#!/usr/bin/env bash
# assemble.sh PROVIDER ARCHITECTURE KEY PACKAGES: the part of build.sh that needs Debian's tools. KEY is the text of the
# public key. PACKAGES are installed in addition to the base system.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
provider=$1 architecture=$2 key=$3 packages=$4
# The .ovf files repeat this size.
DISK_GIB=20

case $architecture in
  amd64) boot_loader=grub-pc-bin ;;
  arm64) boot_loader=grub-efi-arm64-bin ;;
  *) echo "there is no box for the architecture '$architecture'; use amd64 or arm64" >&2; exit 1 ;;
esac
[[ $provider =~ ^(libvirt|virtualbox)$ ]] || { echo "there is no box for the provider '$provider'; use libvirt or virtualbox" >&2; exit 1; }

# The build needs about 3 GB, and /tmp may be in memory.
export TMPDIR=/var/tmp LC_ALL=C.UTF-8
umask 022
work=$(mktemp -d -t essaim-box.XXXXXX)
trap 'rm -rf "$work"' EXIT
cp "$here/configure.sh" "$work/"
mkdir "$work/box"
cd /

# Writes the system's files as a tar archive. The smaller cloud kernel lacks the drivers for VirtualBox's devices.
install_system() {
  local system="linux-image-$architecture $boot_loader systemd-sysv systemd-timesyncd dbus udev apparmor e2fsprogs"
  local network='ifupdown isc-dhcp-client netbase openssh-server sudo'
  local tools='busybox-static curl iputils-ping less nano'
  local source='deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org'
  KEY=$key mmdebstrap --mode="$([ "$(id -u)" = 0 ] && echo root || echo unshare)" --variant=minbase --format=tar \
    --architectures="$architecture" --include="$system $network $tools $packages" \
    --setup-hook="upload $work/configure.sh /configure.sh" \
    --essential-hook='chroot "$1" sh /configure.sh before' \
    --customize-hook='chroot "$1" sh /configure.sh after "$KEY" && rm "$1/configure.sh"' \
    bookworm - "$source/debian bookworm main" "$source/debian-security bookworm-security main"
}

# Other users than root cannot give the files their owners, so fakeroot remembers those for mke2fs.
as_root() {
  if [ "$(id -u)" = 0 ]; then "$@"; else fakeroot -- "$@"; fi
}

install_system | as_root "$here/write-disk.sh" "$architecture" $DISK_GIB "$work" >&2

echo "compressing the disk for $provider" >&2
case $provider in
  libvirt)
    qemu-img convert -f raw -O qcow2 -c -o compression_type=zstd "$work/disk.raw" "$work/box/box.img"
    details=", \"format\": \"qcow2\", \"virtual_size\": $DISK_GIB"
    ;;
  virtualbox)
    qemu-img convert -f raw -O vmdk -o subformat=streamOptimized "$work/disk.raw" "$work/box/box.vmdk"
    cp "$here/$architecture.ovf" "$work/box/box.ovf"
    details=''
    ;;
esac
echo "{ \"provider\": \"$provider\", \"architecture\": \"$architecture\"$details }" >"$work/box/metadata.json"
cp "$here/box.Vagrantfile" "$work/box/Vagrantfile"
cd "$work/box"
tar --create --owner=0 --group=0 -- *
