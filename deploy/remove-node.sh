#!/bin/sh
# Stops all processes of a node, and removes its networks, firewall rules, mounts and cgroups. Stop the daemon first.
# With --data, also deletes images, volumes and the state of the cluster. A node that will be used again must leave its
# swarm before.
set -euf

fail() { echo "remove-node.sh: $*" >&2 && exit 1; }

# The daemon's settings come from its configuration file, then from the options of its systemd unit, and then from this
# script's options.
configured() {
  [ ! -r /etc/essaim/daemon.json ] || sed -n "s/.*\"$1\"[[:space:]]*:[[:space:]]*\"\([^\"]*\)\".*/\1/p" /etc/essaim/daemon.json
}
data_root=$(configured data-root) exec_root=$(configured exec-root) cgroup=$(configured cgroup-parent) pid_file=$(configured pidfile) data=no

option() {
  case $1 in
    --data-root) data_root=$2 ;;
    --exec-root) exec_root=$2 ;;
    --cgroup-parent) cgroup=$2 ;;
    --pidfile | -p) pid_file=$2 ;;
    *) return 1 ;;
  esac
}

# Parse this file instead of sourcing it: it has systemd's syntax, which differs from the shell's in quoting.
if [ -r /etc/default/essaim ]; then
  previous=
  for word in $(sed -n 's/^[[:space:]]*ESSAIMD_OPTIONS=//p' /etc/default/essaim | tail -n 1 | tr -d "\"'"); do
    case $word in
      --*=*) option "${word%%=*}" "${word#*=}" || true ;;
      *) option "$previous" "$word" || true ;;
    esac
    previous=$word
  done
fi

while [ $# -gt 0 ]; do
  if [ "$1" = --data ]; then
    data=yes
    shift
  elif [ $# -ge 2 ] && option "$1" "$2"; then
    # An empty value may be an unset variable of the caller. It must not select this machine's own node.
    [ -n "$2" ] || fail "$1 is empty"
    shift 2
  else
    echo 'usage: remove-node.sh [--data] [--data-root DIRECTORY] [--exec-root DIRECTORY] [--cgroup-parent PATH] [--pidfile FILE]' >&2
    exit 1
  fi
done
data_root=${data_root:-/var/lib/essaim} exec_root=${exec_root:-/run/essaim} cgroup=${cgroup:-essaim}
case $data_root:$exec_root in
  /*:/*) ;;
  *) fail 'the data root and the exec root must be absolute paths' ;;
esac
# Processes have the configured paths in their arguments. The kernel lists mounts by their real paths.
state=$data_root/swarm/manager.json bundles=$exec_root/containers/ holder=ESSAIM_HOLDER=$exec_root
data_root=$(readlink -m -- "$data_root") exec_root=$(readlink -m -- "$exec_root")
for directory in "$data_root" "$exec_root"; do
  case $directory in
    /*/*) ;;
    *) fail "$directory: refusing to clear a top-level directory" ;;
  esac
done
if [ $data = yes ] && [ "$data_root" != /var/lib/essaim ] && [ -d "$data_root" ] && [ ! -e "$data_root/engine-id" ]; then
  fail "$data_root is not the data root of a node: it has no file engine-id"
fi

here=$(readlink /proc/self/ns/mnt)
daemon=$(cat "${pid_file:-/run/essaim.pid}" 2>/dev/null || true)
if [ -n "$daemon" ] && [ "$(readlink "/proc/$daemon/ns/mnt" 2>/dev/null)" = "$here" ] && grep -q essaimd "/proc/$daemon/cmdline"; then
  fail "essaimd is running (process $daemon): stop it first"
fi

hierarchies() { sed -n 's/^[^ ]* [^ ]* [^ ]* [^ ]* \([^ ]*\) .* - cgroup2\{0,1\} .*/\1/p' /proc/self/mountinfo; }

# Finds the cgroups of the node's containers, also those with `docker run --cgroup-parent`. Never returns the parent,
# which other engines may use.
ids=$(find "$data_root/containers" "$exec_root/containers" -mindepth 1 -maxdepth 1 -type d 2>/dev/null | sed -n 's|.*\(/[0-9a-f]\{64\}\)$|\1|p' | sort -u)
cgroups() {
  [ -n "$ids" ] || return 0
  hierarchies | while read -r root; do find "$root" -type d 2>/dev/null | grep '/[0-9a-f]\{64\}$' | grep -F "$ids" || true; done
}

words() { tr '\0' '\n' <"$1"; }

# Finds the node's processes outside these cgroups. conmon is recognised by its bundle directory, HAProxy by its root
# directory, the manager by its state file, and the holder of the DNS sockets by an environment variable. A process in
# another mount namespace belongs to another node, even if the paths are equal.
other_processes() {
  for each in $(find /proc -maxdepth 1 -name '[1-9]*'); do
    [ "$(readlink "$each/ns/mnt")" = "$here" ] || continue
    if [ "$(cat "$each/comm")" = conmon ]; then
      case $(words "$each/cmdline") in
        *"
$bundles"*) echo "${each#/proc/}" ;;
      esac
    elif [ "$(readlink "$each/root")" = "$exec_root/http/sockets" ]; then
      echo "${each#/proc/}"
    elif words "$each/cmdline" | grep -Fqx -e "$state" || words "$each/environ" | grep -Fqx -e "$holder"; then
      echo "${each#/proc/}"
    fi
  done 2>/dev/null
}

members() {
  # Cgroup version 2 lists a process of another PID namespace as 0. `kill 0` would end this script's own process group.
  cgroups | while read -r directory; do find "$directory" -name cgroup.procs -exec cat {} + 2>/dev/null; done | grep -vx 0 | sort -un
  other_processes
}

# Repeat this, because a process may fork between listing and killing.
round=0
while pids=$(members) && [ -n "$pids" ] && [ $round -lt 50 ]; do
  for pid in $pids; do kill -9 "$pid" 2>/dev/null || true; done
  round=$((round + 1))
  sleep 0.1
done

# Lists the node's mounts, innermost first.
mounts() {
  awk '{ print $5 }' /proc/self/mountinfo | sort -r | while read -r escaped; do
    # Convert octal escapes to the form of printf: \040 becomes \0040.
    point=$(printf '%b' "$(printf '%s' "$escaped" | sed 's/\\/\\0/g')")
    case $point in
      "$data_root"/* | "$exec_root"/*) printf '%s\n' "$point" ;;
    esac
  done
}
# A mount below a volume may be shared with the machine's own directory. Make it private, so that only the node's mount is
# removed.
mounts | while read -r point; do mount --make-private "$point" || true; done
mounts | while read -r point; do umount -l "$point" || true; done
# Do not delete directories with a remaining mount: this would delete the mounted files.
[ -z "$(mounts)" ] || fail "still mounted: $(mounts | tr '\n' ' ')"

ip -o link show | sed -n 's/^[0-9]*: \([^@:]*\)[@:].*alias essaim .*/\1/p' | while read -r link; do ip link delete "$link" 2>/dev/null || true; done
for family in ip ip6 bridge arp; do nft delete table $family essaim 2>/dev/null || true; done
for family in -4 -6; do while ip $family rule delete table 4789 2>/dev/null; do :; done; done
# Remove the daemon's rules from tables that drop forwarded packets. Run the legacy programs only if their table exists,
# because they load kernel modules.
for program in iptables-nft ip6tables-nft iptables-legacy ip6tables-legacy; do
  case $program in
    *-legacy) grep -qsx filter "/proc/net/${program%tables-legacy}_tables_names" || continue ;;
  esac
  if "$program" -w 5 -D FORWARD -j ESSAIM-FORWARD; then "$program" -w 5 -F ESSAIM-FORWARD && "$program" -w 5 -X ESSAIM-FORWARD; fi 2>/dev/null || true
done 2>/dev/null
cgroups | while read -r directory; do find "$directory" -depth -type d -exec rmdir {} + 2>/dev/null || true; done
hierarchies | while read -r root; do rmdir "$root/$cgroup"/previews/stack-* "$root/$cgroup/previews" "$root/$cgroup"/stack-* "$root/$cgroup/conmon" "$root/$cgroup" 2>/dev/null || true; done

# Each directory may be the mount point of a separate file system, which stays mounted.
clear_directory() {
  [ ! -d "$1" ] || find "$1" -xdev -mindepth 1 -delete
  rmdir "$1" 2>/dev/null || true
}
clear_directory "$exec_root"
[ $data = no ] || clear_directory "$data_root"
