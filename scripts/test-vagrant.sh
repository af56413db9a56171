#!/usr/bin/env bash
# `npm run test:vagrant` tests a cluster of emulated virtual machines. deploy/Vagrantfile creates them, with a separate
# libvirt daemon. Afterwards, only the cached box remains, for the next run. Arguments name the steps to run, by default
# all. See docs/design/testing.md.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
STEPS=(guide limits faults restarts upgrade reboot broken-upgrade)
[ $# -gt 0 ] || set -- "${STEPS[@]}"
patterns=()
for step in always "$@"; do
  [[ " always box ${STEPS[*]} " == *" $step "* ]] || { echo "unknown step '$step': ${STEPS[*]}" >&2; exit 1; }
  patterns+=("--test-name-pattern=^([a-z-]+, )*${step}[,:]")
done
[ "$(id -u)" = 0 ] || { echo 'test:vagrant must run as root (debootstrap, namespaces)' >&2; exit 1; }
cache=${ESSAIM_TEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/essaim}

scripts/install-test-packages.sh vagrant
scripts/install-modules.sh
key=$(find /usr/share/rubygems-integration /opt/vagrant -path '*/keys/vagrant.pub' -print -quit 2>/dev/null)
box=$(test/vagrant/build-box.sh "$cache" "$key")
[ "${1:-}" != box ] || { echo "$box"; exit; }

directory=$(mktemp -d "${TMPDIR:-/tmp}/essaim-vagrant.XXXXXX")
trap 'rm -rf "$directory"' EXIT
export ESSAIM_TEST_BOX=$box ESSAIM_TEST_DIRECTORY=$directory VAGRANT_HOME=$directory/home VAGRANT_CHECKPOINT_DISABLE=1
nice test/vagrant/with-libvirt.sh "$directory" node_modules/node/bin/node --test --test-timeout=7200000 --test-reporter=spec "${patterns[@]}" test/vagrant/cluster.test.ts
