#!/usr/bin/env bash
# boot-system.sh SYSTEM DIRECTORY CGROUP: runs the systemd of a Debian root in the current network namespace, until it shuts
# down. DIRECTORY keeps what the machine writes, also for its next boot. See systemd-machine.ts.
set -euo pipefail
system=$1 directory=$2 cgroup=$3
groups=/sys/fs/cgroup

if [ $$ != 1 ]; then
  for each in $groups $groups/*; do
    mountpoint -q "$each" && [ -e "$each/cgroup.procs" ] || continue
    path=$each
    for name in ${cgroup//\// }; do
      mkdir -p "$path/$name"
      for set in cpuset.cpus cpuset.mems; do
        if [ -e "$path/cgroup.clone_children" ] && [ -e "$path/$set" ]; then cat "$path/$set" >"$path/$name/$set"; fi
      done
      path=$path/$name
    done
    find "$path" -mindepth 1 -depth -type d -exec rmdir {} + 2>/dev/null || true
    echo $$ >"$path/cgroup.procs"
  done
  exec unshare --pid --fork --kill-child --ipc --mount --cgroup --propagation private -- "$0" "$@"
fi

hierarchies=$(awk -v below=$groups '$2 == below || index($2, below "/") == 1 { if (!seen[$2]++) print $2, $3, $4 }' /proc/mounts)
cd "$directory"
mkdir -p up work root data
mount -t overlay -o "lowerdir=$system,upperdir=$PWD/up,workdir=$PWD/work" root root
cd root
chmod 755 .
mkdir -p var/lib/essaim
# Containers need overlayfs, which cannot write to an overlay.
mount --bind ../data var/lib/essaim
mount -t proc proc proc
mount -t sysfs sysfs sys
mount -t tmpfs -o mode=755 run run
mount -t tmpfs -o mode=755 dev dev
for each in null zero full random urandom tty fuse loop-control btrfs-control; do [ ! -e /dev/$each ] || cp -a /dev/$each dev/; done
# For the pools of replicated volumes. The kernel does not add its new devices here.
for each in $(seq 0 127); do mknod dev/loop$each b 7 $each; done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=0666,mode=620,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx
while read -r at type options; do
  mkdir -p ".$at"
  case $type in
    tmpfs) mount -t tmpfs -o mode=755 groups ".$at" ;;
    cgroup2) mount -t cgroup2 groups ".$at" ;;
    cgroup) case $options in *name=*) kind="none,name=${options##*name=}" ;; *) kind=${at##*/} ;; esac; mount -t cgroup -o "$kind" groups ".$at" ;;
  esac
done <<<"$hierarchies"
# The kernel is shared: systemd must not add hierarchies to it, or change its settings.
if [ ! -e .$groups/cgroup.procs ]; then
  # crun needs every hierarchy of version 1 that the kernel has.
  for each in $(awk 'NR > 1 && $2 != 0 { print $1 }' /proc/cgroups); do
    [ -e ".$groups/$each" ] || { mkdir ".$groups/$each"; mount -t cgroup -o "$each" groups ".$groups/$each"; }
  done
  mount -o remount,bind,ro .$groups
fi
for each in fs kernel vm; do mount --bind -o ro proc/sys/$each proc/sys/$each; done
cat /proc/sys/kernel/random/uuid >run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id
for unit in systemd-{sysctl,binfmt,modules-load,remount-fs,random-seed,pstore,logind}.service {getty,timers}.target \
  {proc-sys-fs-binfmt_misc.automount,sys-kernel-{debug,tracing,config}.mount,dev-hugepages.mount} {haproxy,e2scrub_reap}.service; do
  ln -sf /dev/null "etc/systemd/system/$unit"
done
for each in hostname hosts resolv.conf; do cat /etc/$each >etc/$each; done
mkdir -p old
pivot_root . old
umount --lazy /old
mount --make-rshared /
exec env -i container=other /lib/systemd/systemd
