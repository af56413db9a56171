#!/usr/bin/env bash
# Starts a cluster on this machine. As root on Debian or a similar system, the nodes are namespaces, and this script
# installs what they need. Everywhere else, they are containers of Docker. quickstart/main.ts does the rest for both.
#
# This file and quickstart/containers.sh also run on macOS, which has bash 3.2 and no GNU tools.
set -euo pipefail
script=$0
while [ -L "$script" ]; do
  target=$(readlink "$script")
  case $target in /*) script=$target ;; *) script=$(dirname "$script")/$target ;; esac
done
CDPATH='' cd -P "$(dirname "$script")/.."

step() { printf '\033[1m==>\033[0m %s\n' "$*" >&2; }
fail() { printf 'quickstart: %s\n' "$*" >&2; exit 1; }

command=${1:-up}
case $command in
  up | bare | env | status | shell | log | stop | start | down) ;;
  -h | --help | help)
    cat <<'USAGE'
usage: deploy/quickstart.sh [COMMAND]

  up          start a cluster of five nodes with demo services (the default)
  bare        start three nodes that are in no cluster
  env [NODE]  print the variables that point docker and essaim at a node: eval "$(deploy/quickstart.sh env)"
  status      show the ports, the nodes, the services and a new link to the dashboard
  shell NODE  open a shell on a node
  log NODE    show the end of the log of its essaimd
  stop NODE   switch off a node, as if its power failed
  start NODE  switch it on again
  down        remove the nodes and all their data
USAGE
    exit
    ;;
  *) fail "unknown command '$command': up, bare, env, status, shell, log, stop, start or down" ;;
esac

# Prints why the nodes cannot be namespaces of this machine. Prints nothing if they can.
find_obstacle() {
  deploy/hosts/check.sh 2>&1 || return 0
  command -v apt-get >/dev/null || command -v conmon >/dev/null || echo 'this system has no apt-get'
}

obstacle=$(find_obstacle)
if [ -z "$obstacle" ]; then
  # Both kinds of nodes have the same addresses (quickstart/hosts.ts). Docker's bridges are called br-ID.
  [[ $(ip route show 198.18.55.0/24 2>/dev/null) != *' dev br-'* ]] ||
    fail 'a user has started a cluster in Docker on this machine: run this as that user, without sudo'
  source deploy/quickstart/namespaces.sh
else
  [ ! -e /var/lib/essaim-quickstart ] || fail 'root has started a cluster on this machine: use sudo'
  source deploy/quickstart/containers.sh
fi
run "$command" "${2:-}"
