#!/usr/bin/env bash
# `npm run test:vagrant` tests the boxes, and a cluster of emulated virtual machines. deploy/Vagrantfile creates them, with
# a separate libvirt daemon and a Vagrant home without boxes. Afterwards, only the box's file in out/vagrant remains, for
# the next run. Arguments name the steps to run, by default all. See docs/design/testing.md.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/.."
STEPS=(virtualbox guide limits faults restarts shutdown upgrade reboot broken-upgrade)
[ $# -gt 0 ] || set -- "${STEPS[@]}"
patterns=()
for step in always "$@"; do
  [[ " always ${STEPS[*]} " == *" $step "* ]] || { echo "unknown step '$step': ${STEPS[*]}" >&2; exit 1; }
  patterns+=("--test-name-pattern=^([a-z-]+, )*${step}[,:]")
done
[ "$(id -u)" = 0 ] || { echo 'test:vagrant must run as root, because it creates namespaces' >&2; exit 1; }

scripts/install-test-packages.sh vagrant
scripts/install-modules.sh

directory=$(mktemp -d "${TMPDIR:-/tmp}/essaim-vagrant.XXXXXX")
# The tests have their own network namespace. This socket is their only way out.
socat "UNIX-LISTEN:$directory/archive.sock,fork" TCP:deb.debian.org:80 &
trap "kill $!; rm -rf '$directory'" EXIT
export ESSAIM_TEST_DIRECTORY=$directory VAGRANT_HOME=$directory/home VAGRANT_CHECKPOINT_DISABLE=1
install -D -m 644 test/vagrant/emulation.Vagrantfile "$VAGRANT_HOME/Vagrantfile"

run_tests=(node_modules/node/bin/node --test --test-timeout=7200000 --test-reporter=spec)
[[ " $* " != *' virtualbox '* ]] || nice test/kit/own-machine.sh "vagrant-$$" "${run_tests[@]}" test/vagrant/virtualbox.test.ts
[ "$*" = virtualbox ] || nice test/vagrant/with-libvirt.sh "$directory" "${run_tests[@]}" "${patterns[@]}" test/vagrant/cluster.test.ts
