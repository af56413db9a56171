#!/bin/sh
# Runs as root in the box's new system: `configure.sh before` its packages are installed, and `configure.sh after KEY`.
set -eu

# write FILE LINE...
write() {
  file=$1
  shift
  mkdir -p "${file%/*}"
  printf '%s\n' "$@" >"$file"
}

# Only the drivers for the disks of libvirt and VirtualBox are included, which makes the build and each boot faster.
configure_initial_ram_disk() {
  write /etc/initramfs-tools/conf.d/box MODULES=list FSTYPE=ext4 RESUME=none
  write /usr/share/initramfs-tools/modules.d/box virtio_pci virtio_mmio virtio_blk virtio_scsi ahci sd_mod ext4
  write /etc/fstab 'LABEL=root / ext4 defaults,discard 0 1'
}

# Vagrant replaces this well-known key at the first boot. The password works only on the console.
add_user() {
  useradd --create-home --shell /bin/bash vagrant
  echo vagrant:vagrant | chpasswd
  write /home/vagrant/.ssh/authorized_keys "$1"
  chown -R vagrant: /home/vagrant/.ssh
  chmod -R go= /home/vagrant/.ssh
  write /etc/sudoers.d/vagrant 'vagrant ALL=(ALL) NOPASSWD: ALL'
  chmod 440 /etc/sudoers.d/vagrant
}

# Each machine generates its own host key.
configure_ssh() {
  key=/etc/ssh/ssh_host_ed25519_key
  rm /etc/ssh/ssh_host_*
  write /etc/ssh/sshd_config.d/box.conf "HostKey $key" 'PasswordAuthentication no'
  write /etc/systemd/system/ssh-host-key.service \
    '[Unit]' 'Description=Generate the SSH host key' "ConditionPathExists=!$key" 'Before=ssh.service' \
    '[Service]' 'Type=oneshot' "ExecStart=ssh-keygen -q -t ed25519 -N '' -f $key" "ExecStart=sync $key" \
    '[Install]' 'WantedBy=ssh.service'
  systemctl --quiet enable ssh-host-key.service
}

# Vagrant appends the private network to the interfaces.
configure_network() {
  write /etc/network/interfaces 'auto lo eth0' 'iface lo inet loopback' 'iface eth0 inet dhcp'
  write /etc/hosts '127.0.0.1 localhost' '127.0.1.1 debian' '::1 localhost ip6-localhost ip6-loopback'
  # ping loses its file capability on the way to the disk.
  write /etc/sysctl.d/ping.conf 'net.ipv4.ping_group_range = 0 2147483647'
}

# grub-install needs a block device, so write-disk.sh puts this image on the disk. The links /vmlinuz and /initrd.img
# follow upgrades of the kernel.
make_boot_loader() {
  mkdir -p /boot/grub
  case $(dpkg --print-architecture) in
    amd64)
      grub-mkimage --format=i386-pc --prefix='(,msdos1)/boot/grub' --output=/boot/grub/core.img biosdisk part_msdos ext2 normal linux
      consoles='console=ttyS0 console=tty0'
      ;;
    arm64)
      grub-mkimage --format=arm64-efi --prefix='(,gpt2)/boot/grub' --output=/boot/grub/core.efi part_gpt ext2 normal linux efi_gop
      consoles='console=ttyAMA0 console=tty0'
      ;;
  esac
  write /boot/grub/grub.cfg "linux /vmlinuz root=LABEL=root ro net.ifnames=0 $consoles quiet" 'initrd /initrd.img' boot
}

case $1 in
  before)
    # A build that is interrupted starts again, so dpkg need not wait for the disk.
    write /etc/dpkg/dpkg.cfg.d/build force-unsafe-io
    configure_initial_ram_disk
    ;;
  after)
    rm /etc/dpkg/dpkg.cfg.d/build
    add_user "$2"
    configure_ssh
    configure_network
    make_boot_loader
    ;;
esac
