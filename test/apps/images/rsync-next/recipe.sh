# The rsync of Debian's next release, whose libraries use the newest system calls.
long=true
tags=(rsync:next)
packages=(libpopt0)
config='"Cmd": ["bash"], "Env": ['$PATH_VARIABLE']'

source "$here/debian-13.sh"

prepare() {
  unpack_from_suite testing rsync
  # These libraries must hide the older ones of the base layer.
  mkdir -p lib
  cp -a usr/lib/*-linux-gnu lib/
  rm -r usr/lib/*-linux-gnu
}
