#!/bin/sh
# Runs apt-get without its output, and waits up to ten minutes while another program holds one of its locks. On a new
# server, cloud-init and unattended-upgrades do so. DPkg::Lock::Timeout would not wait for the lists or the downloads.
export DEBIAN_FRONTEND=noninteractive LC_ALL=C
waits=0
while errors=$(apt-get -qq "$@" 2>&1 >/dev/null); status=$?; [ $status != 0 ] && [ $waits -lt 300 ]; do
  case $errors in *'Could not get lock'*) ;; *) break ;; esac
  [ $waits != 0 ] || echo 'waiting for another program that uses apt' >&2
  waits=$((waits + 1))
  sleep 2
done
[ -z "$errors" ] || printf '%s\n' "$errors" >&2
exit $status
