# The first layer of every image: a shell and the usual commands.
packages=(base-files base-passwd bash dash coreutils findutils grep sed mawk tar gzip hostname libc-bin netbase util-linux busybox libssl3 libstdc++6)

prepare() {
  cp usr/share/base-passwd/passwd.master etc/passwd
  cp usr/share/base-passwd/group.master etc/group
  cp usr/share/libc-bin/nsswitch.conf etc/
  ln -s mawk usr/bin/awk
  for command in wget ps nc nslookup ping which cmp; do ln -s /bin/busybox usr/bin/$command; done
  rm -r var/run var/lock
  mkdir -p run/lock
  ln -s /run var/run
  ln -s /run/lock var/lock
  # Of util-linux, keep what entry points and tests use.
  dpkg-deb --fsys-tarfile ../debs/util-linux_*.deb | tar -t | grep -E 'bin/.' | grep -Ev '/(setpriv|su|flock|mountpoint|findmnt)$' | xargs rm -f
}
