# For recipes of build-image.sh that need a newer version than Debian 12 has.

unpack_from_debian_13() { unpack_from_suite trixie "$@"; }

# unpack_from_suite SUITE PACKAGE...: unpacks the packages and their libraries into the current directory.
unpack_from_suite() (
  suite=$1
  shift
  root=$PWD
  work=$work/$suite
  mkdir -p "$work/lists/partial"
  cd "$work"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $suite main" >sources.list
  debian apt-get update
  debian apt-get download $(with_libraries "$@")
  for deb in *.deb; do
    dpkg-deb --fsys-tarfile "$deb" | tar -x -C "$root" --exclude=./usr/share/{doc,man,info,locale,lintian} --exclude=gconv
  done
)
