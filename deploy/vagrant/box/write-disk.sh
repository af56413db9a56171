#!/usr/bin/env bash
# write-disk.sh ARCHITECTURE GIB DIRECTORY: reads a system as a tar archive from standard input, and writes the bootable
# disk DIRECTORY/disk.raw. It only writes to files: loop devices and mounts would need privileges.
set -euo pipefail
architecture=$1 size_mib=$(($2 * 1024)) root=$3/root disk=$3/disk.raw
MIB=1048576

mkdir "$root"
tar --extract --directory "$root" --numeric-owner --exclude='./dev/*'
# mmdebstrap has copied the build machine's name and name servers. An empty id makes each machine generate its own.
echo debian >"$root/etc/hostname"
rm -f "$root/etc/resolv.conf" "$root/etc/machine-id" "$root/var/lib/dbus/machine-id"
touch "$root/etc/resolv.conf" "$root/etc/machine-id"

# write_root START: fills the disk from that MiB on, except for the last MiB, where GPT has its backup.
write_root() {
  mke2fs -q -F -t ext4 -L root -d "$root" -E offset=$(($1 * MIB)) "$disk" $((size_mib - $1 - 1))M
}

# Both providers start amd64 machines with a BIOS. GRUB's first sector loads the rest from the gap before the partition.
write_bios_disk() {
  echo "start=1MiB, size=$((size_mib - 2))MiB, type=linux, bootable" | sfdisk --quiet --label dos "$disk"
  write_root 1
  dd if="$root/usr/lib/grub/i386-pc/boot.img" of="$disk" bs=440 count=1 conv=notrunc status=none
  dd if="$root/boot/grub/core.img" of="$disk" bs=512 seek=1 conv=notrunc status=none
}

# arm64 machines have only UEFI. A new machine has no boot entries, so its firmware loads the path for removable media.
write_uefi_disk() {
  local efi=$disk@@$MIB efi_mib=16
  sfdisk --quiet --label gpt "$disk" <<END
start=1MiB, size=${efi_mib}MiB, type=uefi
start=$((1 + efi_mib))MiB, size=$((size_mib - efi_mib - 2))MiB, type=linux
END
  write_root $((1 + efi_mib))
  mformat -i "$efi" -T $((efi_mib * MIB / 512)) -h 64 -s 32 ::
  mmd -i "$efi" ::EFI ::EFI/BOOT
  mcopy -i "$efi" "$root/boot/grub/core.efi" ::EFI/BOOT/BOOTAA64.EFI
}

echo 'writing the disk'
truncate --size ${size_mib}M "$disk"
case $architecture in
  amd64) write_bios_disk ;;
  arm64) write_uefi_disk ;;
esac
rm -rf "$root"
