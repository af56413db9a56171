#!/usr/bin/env bash
# Installs Essaim from this checkout, as a Debian package with a systemd service. Run it again to upgrade: containers
# keep running.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."

usage() {
  cat <<'EOF'
usage: deploy/install.sh [--manager | --join TOKEN ADDRESS] [--advertise-addr ADDRESS] [--package FILE]
       deploy/install.sh --uninstall [--purge]

  --manager             make this machine the first manager of a new swarm
  --join TOKEN ADDRESS  join the swarm of the manager at ADDRESS (host:port); the token says whether as manager or worker
  --advertise-addr A    address or interface at which other nodes reach this one; needed if there are several
  --package FILE        install this package (from `npm run package`) instead of building one
  --uninstall           remove containers, networks and the program; keep the data
  --purge               with --uninstall: also delete images, volumes and the state of the cluster
EOF
}
step() { printf '\033[1m==>\033[0m %s\n' "$*"; }
fail() { printf 'install: %s\n' "$*" >&2; exit 1; }
# On a new server, cloud-init and unattended-upgrades hold apt's locks for minutes. DPkg::Lock::Timeout covers only dpkg's.
patient_apt() {
  local attempt errors status
  for attempt in $(seq 300); do
    { errors=$(DEBIAN_FRONTEND=noninteractive LC_ALL=C apt-get -y -qq "$@" 2>&1 >&3) && status=0 || status=$?; } 3>&1
    [[ $status != 0 && $errors = *'Could not get lock'* ]] || break
    [ "$attempt" != 1 ] || step 'waiting for another apt' >&2
    sleep 2
  done
  [ -z "$errors" ] || printf '%s\n' "$errors" >&2
  return "$status"
}

role='' token='' address='' advertise=() package='' uninstall=no purge=no
while [ $# -gt 0 ]; do
  case "$1" in
    --manager) role=manager ;;
    --join)
      [ $# -ge 3 ] || fail '--join takes a token and an address'
      role=join token=$2 address=$3
      shift 2
      ;;
    --advertise-addr) [ $# -ge 2 ] || fail '--advertise-addr takes an address'; advertise=(--advertise-addr "$2"); shift ;;
    --package) [ $# -ge 2 ] || fail '--package takes a file'; package=$2; shift ;;
    --uninstall) uninstall=yes ;;
    --purge) purge=yes ;;
    -h | --help) usage; exit ;;
    *) usage >&2; fail "unknown option '$1'" ;;
  esac
  shift
done

[ "$(id -u)" = 0 ] || fail 'run this script as root'
command -v apt-get >/dev/null || fail 'apt-get is missing: this script supports Debian 12, Debian 13 and Ubuntu 24.04; on other systems, run bin/essaimd'

if [ $uninstall = yes ]; then
  action=remove
  [ $purge = no ] || action=purge
  step "$action essaim"
  patient_apt "$action" essaim
  exit
fi
[ $purge = no ] || fail '--purge needs --uninstall'

if [ -z "$package" ]; then
  directory=$(mktemp -d)
  trap 'rm -rf "$directory"' EXIT
  # apt reads the package as its own user.
  chmod 755 "$directory"
  command -v npm >/dev/null || { step 'installing npm'; patient_apt update || true; patient_apt install --no-install-recommends npm >/dev/null; }
  step 'building the package'
  scripts/package.sh --compression none --out "$directory"
  package=$(echo "$directory"/essaim_*.deb)
fi

step "installing $(basename "$package")"
patient_apt update || true
# apt fails with an internal error if it should reinstall a package whose installation has failed.
again=()
[ "$(dpkg-query --show --showformat '${db:Status-Status}' essaim 2>/dev/null)" != installed ] || again=(--reinstall)
patient_apt install --no-install-recommends "${again[@]}" "$(readlink -f "$package")"

step 'checking this machine'
essaim system check || fail 'fix what is marked MISSING above, then run this script again'

if ! essaim info >/dev/null 2>&1; then
  [ -d /run/systemd/system ] && fail 'essaimd does not respond: see journalctl -u essaimd'
  [ -z "$role" ] || fail 'this machine has no systemd: start /usr/sbin/essaimd, then run this script again'
  step 'installed; this machine has no systemd, so start /usr/sbin/essaimd yourself'
  exit
fi
state=$(essaim info --format '{{.Swarm.LocalNodeState}}')
case $role in
  manager) [ "$state" = active ] || essaim swarm init "${advertise[@]}" ;;
  join) [ "$state" = active ] || essaim swarm join --token "$token" "${advertise[@]}" "$address" ;;
esac
step 'ready: essaim --help; the Engine API is at unix:///run/essaim.sock'
