#!/bin/bash
# boot [FLAG...]: does for a node in a container what systemd does on a machine, and runs essaimd with these flags.
set -euo pipefail
groups=/sys/fs/cgroup

# In cgroup version 2, a group that passes controllers on to the node's containers cannot contain processes itself.
delegate_controllers() {
  mkdir -p $groups/system
  # A process that `docker exec` starts in the meantime makes the write fail.
  for _ in $(seq 50); do
    for pid in $(<$groups/cgroup.procs); do echo "$pid" 2>/dev/null >$groups/system/cgroup.procs || true; done
    sed 's/[a-z_]\+/+&/g' $groups/cgroup.controllers 2>/dev/null >$groups/cgroup.subtree_control && return
    sleep 0.1
  done
  echo "cannot enable the controllers of $groups" >&2
  exit 1
}

# Docker copies the devices that exist when the container starts. Replicated volumes need a loop device, which the
# kernel creates later.
create_loop_devices() {
  for number in $(seq 0 63); do [ -e "/dev/loop$number" ] || mknod -m 600 "/dev/loop$number" b 7 "$number"; done
}

[ ! -e $groups/cgroup.controllers ] || delegate_controllers
create_loop_devices
mount --make-rshared /
ln -sfn essaim.sock /run/docker.sock

# When this script ends, the kernel kills the node's containers. After a crash of essaimd, they must keep running.
# SIGPWR tells essaimd that its machine shuts down, so that it first withdraws and stops them.
trap 'kill -PWR $! 2>/dev/null; wait; exit' TERM
while :; do
  essaimd "$@" &
  wait $! || true
  sleep 2 &
  wait $!
done
