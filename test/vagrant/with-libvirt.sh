#!/usr/bin/env bash
# with-libvirt.sh DIRECTORY COMMAND...: runs a command with a private libvirtd, in new network, mount and PID namespaces.
# The machine's libvirt, networks and firewall are not changed. Logs and disks are in DIRECTORY.
set -euo pipefail
if [ "${ESSAIM_IN_NAMESPACES:-}" != yes ]; then
  ESSAIM_IN_NAMESPACES=yes exec unshare --mount --net --uts --ipc --pid --fork --kill-child --mount-proc --propagation private -- "$0" "$@"
fi
directory=$1
shift
mkdir -p "$directory"/{run,lib,cache,log,etc}

cp -a /etc/libvirt/. "$directory/etc/"
rm -rf "$directory"/etc/qemu/networks/autostart/*
cat >"$directory/etc/qemu.conf" <<'CONF'
# The namespaces provide the isolation, so run as root, without a security driver or cgroups.
user = "root"
group = "root"
dynamic_ownership = 0
remember_owner = 0
security_driver = "none"
cgroup_controllers = []
namespaces = []
stdio_handler = "file"
CONF
printf 'auth_unix_ro = "none"\nauth_unix_rw = "none"\n' >"$directory/etc/libvirtd.conf"

mount --bind "$directory/run" /run
mkdir -p /run/libvirt /run/lock
for each in lib cache log; do
  mkdir -p "/var/$each/libvirt"
  mount --bind "$directory/$each" "/var/$each/libvirt"
done
mount --bind "$directory/etc" /etc/libvirt
mkdir -p /var/lib/libvirt/images /var/lib/libvirt/dnsmasq /var/log/libvirt/qemu
ip link set lo up
echo 1 >/proc/sys/net/ipv4/ip_forward

libvirtd >"$directory/log/libvirtd.log" 2>&1 &
for _ in $(seq 300); do
  virsh --connect qemu:///system version >/dev/null 2>&1 && break
  kill -0 $! 2>/dev/null || { cat "$directory/log/libvirtd.log" >&2; exit 1; }
  sleep 0.2
done
set +e
"$@"
