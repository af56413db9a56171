#!/bin/sh
# Fails, and prints the one cause, if this process cannot simulate hosts. It needs no installed package.
fail() { echo "$*" >&2; exit 1; }
remedy='use a virtual machine, or start this container with --privileged'

[ "$(uname -s)" = Linux ] || fail 'containers need Linux: use a virtual machine (docs/guides/vagrant.md)'
[ "$(id -u)" = 0 ] || fail 'only root can create namespaces and mounts: use sudo'
command -v unshare >/dev/null || fail 'the program unshare is missing: install util-linux'
unshare --mount --net --uts --ipc --pid --fork --mount-proc true 2>/dev/null ||
  fail "root may not create namespaces here, as in an unprivileged container: $remedy"
[ -w /sys/fs/cgroup/cgroup.procs ] || [ -w /sys/fs/cgroup/pids ] || [ -w /sys/fs/cgroup/memory ] ||
  fail "root may not create cgroups in /sys/fs/cgroup: $remedy"
