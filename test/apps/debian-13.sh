# For recipes of build-image.sh that need a newer version than Debian 12 has.

# unpack_from_debian_13 PACKAGE...: unpacks the packages and their libraries into the current directory.
unpack_from_debian_13() (
  root=$PWD
  work=$work/debian-13
  mkdir -p "$work/lists/partial"
  cd "$work"
  echo 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main' >sources.list
  debian apt-get update
  debian apt-get download $(with_libraries "$@")
  for deb in *.deb; do
    dpkg-deb --fsys-tarfile "$deb" | tar -x -C "$root" --exclude=./usr/share/{doc,man,info,locale,lintian} --exclude=gconv
  done
)
