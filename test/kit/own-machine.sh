#!/usr/bin/env bash
# own-machine.sh NAME COMMAND...: runs a command in isolation from other tests.
#
# It gets all namespaces except a user namespace, an empty /run, private new directories in /var/lib, and its own cgroup
# root. These and all remaining processes exit with the command. Other files are shared with the machine.
set -euo pipefail
# Use a private mount namespace, so that the mounts below always disappear at the end.
[ "${ESSAIM_OWN_MOUNTS:-}" = yes ] || ESSAIM_OWN_MOUNTS=yes exec unshare --mount --propagation private -- "$0" "$@"
unset ESSAIM_OWN_MOUNTS
name=$1
shift
groups=/sys/fs/cgroup
state=$(mktemp -d "/var/tmp/$name.XXXXXX")

hierarchies() {
  if [ -e $groups/cgroup.controllers ]; then echo $groups; else
    for each in $groups/* "$state"/groups/*; do if mountpoint -q "$each"; then echo "$each"; fi; done
  fi
}

# On a hybrid system, some controllers have no version 1 mount, and each essaimd mounts them itself
# (adoptLeftControllers). Create a cgroup there too. Otherwise the containers of all tests would share one.
mount_missing_hierarchies() {
  [ -e $groups/unified/cgroup.controllers ] || return 0
  for each in $(tr ' ' '\n' <$groups/unified/cgroup.controllers; awk 'NR > 1 && $2 != 0 { print $1 }' /proc/cgroups); do
    if mountpoint -q "$groups/$each" || [ -e "$state/groups/$each" ]; then continue; fi
    mkdir -p "$state/groups/$each"
    mount -t cgroup -o "$each" "$each" "$state/groups/$each" || rmdir "$state/groups/$each"
  done
}

# Removes the cgroups, innermost first, when their last processes have exited.
remove_groups() {
  for each in $(hierarchies); do
    for _ in $(seq 200); do
      if [ ! -d "$each/$name" ] || find "$each/$name" -depth -type d -exec rmdir {} + 2>/dev/null; then break; fi
      sleep 0.05
    done
  done
}

leave() {
  remove_groups
  for each in "$state"/groups/*; do if mountpoint -q "$each"; then umount "$each"; fi; done
  rm -rf --one-file-system "$state"
}
trap leave EXIT
trap 'exit 143' TERM INT HUP
mount_missing_hierarchies
remove_groups
for each in $(hierarchies); do
  mkdir -p "$each/$name"
  for set in cpuset.cpus cpuset.mems; do
    if [ -e "$each/$set" ] && [ -e "$each/cgroup.clone_children" ]; then cat "$each/$set" >"$each/$name/$set"; fi
  done
  if [ -e "$each/$name/cpuset.cpus" ] && [ -e "$each/$name/cgroup.clone_children" ]; then echo 1 >"$each/$name/cgroup.clone_children"; fi
done

# The first process joins the cgroups before it enters the cgroup namespace. It remains a shell, which reaps orphans.
enter='for each in $1; do echo 0 >"$each/$2/cgroup.procs"; done
  shift 2
  exec unshare --cgroup -- "$@"'

set_up='groups=/sys/fs/cgroup
  for each in "$0"/groups/*; do if mountpoint -q "$each"; then umount "$each"; fi; done
  mounts=$(awk -v below="$groups" "\$2 == below || index(\$2, below \"/\") == 1 { print \$2, \$3, \$4 }" /proc/mounts)
  mount -t sysfs sysfs /sys
  while read -r at type options; do
    mkdir -p "$at"
    case $type in
      tmpfs) mount -t tmpfs -o mode=755 groups "$at" ;;
      cgroup2) mount -t cgroup2 groups "$at" ;;
      cgroup) case $options in *name=*) kind="none,name=${options##*name=}" ;; *) kind=${at##*/} ;; esac; mount -t cgroup -o "$kind" groups "$at" ;;
    esac
  done <<<"$mounts"
  # In cgroup version 2, a group that delegates controllers cannot contain processes.
  if [ -e $groups/cgroup.controllers ]; then mkdir $groups/self; echo 0 >$groups/self/cgroup.procs; fi
  mount -t tmpfs -o mode=755 run /run
  mkdir -p /run/lock /run/netns "$0/lib"
  for each in /var/lib/*/; do
    case $each in /var/lib/essaim*) continue ;; esac
    mkdir -p "$0/lib/$(basename "$each")"
    mount --bind "$each" "$0/lib/$(basename "$each")"
  done
  mount --rbind "$0/lib" /var/lib
  ip link set lo up
  set +e
  "$@"
  exit $?'

unshare --mount --net --uts --ipc --pid --fork --kill-child --mount-proc --propagation private -- \
  bash -ec "$enter" enter "$(hierarchies)" "$name" bash -ec "$set_up" "$state" "$@"
