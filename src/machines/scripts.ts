/**
 * The shell scripts that handle Essaim's Debian package on a machine. The client runs them over SSH, and the daemon for
 * an upgrade. They are not files of the package, because they must work before it is installed and while it is broken.
 */

/** Each script runs as root with `sh -ec`, in a directory of its own. */
const START = `
export DEBIAN_FRONTEND=noninteractive LC_ALL=C NEEDRESTART_SUSPEND=1 PATH=/usr/sbin:/usr/bin:/sbin:/bin
umask 022
fail() { echo "$*" >&2; exit 1; }
# On a new server, cloud-init and unattended-upgrades hold apt's locks for minutes. DPkg::Lock::Timeout would wait only
# for dpkg's, and not for those of the lists and the downloads. A script waits ten minutes in all, and then fails.
waits=0
when_unlocked() {
  while errors=$("$@" 2>&1 >/dev/null) && status=0 || status=$?; [ $status != 0 ] && [ $waits -lt 300 ]; do
    case $errors in *'Could not get lock'* | *'locked by another process'*) ;; *) break ;; esac
    waits=$((waits + 1)); sleep 2
  done
  [ -z "$errors" ] || printf '%s\\n' "$errors" >&2
  return $status
}
# Tries the lists that the machine has first. A failed update may not matter, but its errors explain a later failure.
with_apt() {
  set -- apt-get --yes -qq --no-remove "$@"
  when_unlocked "$@" --download-only 2>/dev/null || when_unlocked apt-get -qq update || true
  # Through a terminal, the errors of the package's scripts would be part of the output.
  when_unlocked "$@" -o Dpkg::Use-Pty=0
}
`

/**
 * Writes the installed files and their scripts to the package $1. So every node has its old package, wherever that came
 * from.
 */
export const PACK = `${START}
[ "$(dpkg-query --show --showformat '\${db:Status-Status}' essaim)" = installed ] || fail 'the package essaim is not completely installed'
tree=$(mktemp -d "$PWD/tree.XXXXXX"); trap 'rm -rf "$tree" "$tree.tar"' EXIT
# Minimal systems leave out the documentation.
dpkg-query --listfiles essaim | while read -r path; do if [ -e "$path" ] || [ -L "$path" ]; then echo ".$path"; fi; done |
  tar --directory / --create --no-recursion --files-from - --file "$tree.tar"
tar --directory "$tree" --extract --file "$tree.tar"
mkdir -m 755 "$tree/DEBIAN"
dpkg-query --status essaim | grep -v -e ^Status: -e ^Config-Version: >"$tree/DEBIAN/control"
dpkg-query --control-path essaim | while read -r path; do cp -p "$path" "$tree/DEBIAN/\${path##*.}"; done
dpkg-deb -Zzstd -z3 --build "$tree" "$1" >/dev/null
`

/**
 * Downloads new.deb from the repository $1, whose key is $2. $3 is a version, or empty. Does not change apt's settings.
 */
export const DOWNLOAD = `${START}
work=$(mktemp -d /var/tmp/essaim.XXXXXX); trap 'rm -rf "$work"' EXIT
mkdir -p "$work/lists/partial" "$work/file"; chmod 755 "$work"; chown _apt "$work/file"
printf '%s\\n' "$2" >"$work/key.asc"
echo "deb [signed-by=$work/key.asc] $1 stable main" >"$work/sources.list"
apt() { apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work" -o Dir::State::status=/dev/null "$@"; }
(cd "$work/file"; apt --error-on=any update; apt download "essaim\${3:+=$3}") >/dev/null
cp "$work"/file/*.deb new.deb
`

/** Checks that new.deb is Essaim for this machine, and that there is room for it. */
const VERIFY = `
field() { dpkg-deb --field new.deb "$1" 2>/dev/null || true; }
[ "$(field Package)" = essaim ] || fail 'the file is not a Debian package of essaim'
[ "$(field Architecture)" = "$(dpkg --print-architecture)" ] || fail "the package is for $(field Architecture), but the machine is $(dpkg --print-architecture)"
for directory in /usr/lib .; do
  [ "$(df --output=avail -k $directory | tail -n 1)" -gt $(($(field Installed-Size) * 3)) ] || fail "the disk of $(realpath $directory) is too full"
done
`

/**
 * Node.js needs libatomic, which a minimal system lacks. Gives the unpacked Node.js a copy, so that nothing has to be
 * installed for the checks.
 */
const LEND_LIBATOMIC = `
node=$PWD/files/usr/lib/essaim/node_modules/node/bin/node
if "$node" --version 2>&1 | grep -q libatomic; then
  install -d -o _apt library
  (cd library; apt-get -qq download libatomic1 2>/dev/null || { when_unlocked apt-get -qq update || true; apt-get -qq download libatomic1; }) >/dev/null
  dpkg-deb --extract library/*.deb files
  mv "$node" "$node.real"
  printf '#!/bin/sh\\nLD_LIBRARY_PATH=%s exec %s "$@"\\n' "$PWD"/files/usr/lib/*-linux-gnu "$node.real" >"$node"
  chmod 755 "$node"
fi
`

/**
 * Unpacks new.deb into the directory `files`, to run its checks before anything is installed. Refuses a machine that
 * has a later version, whose containers and data this one may not understand.
 */
export const UNPACK = `${START}${VERIFY}
old=$(dpkg-query --show --showformat '\${Version}' essaim 2>/dev/null || true) new=$(field Version)
dpkg --compare-versions "$new" ge "$old" ||
  fail "the machine has Essaim $old, and the package has the older version $new. Nothing was changed. Give a newer one with --package, or delete Essaim and its data there with apt-get purge"
dpkg-deb --extract new.deb files
${LEND_LIBATOMIC}`

const DEPENDENCIES = `with_apt satisfy --no-install-recommends "$(dpkg-deb --field new.deb Depends)"\n`

export const INSTALL_DEPENDENCIES = `${START}${DEPENDENCIES}`

/** Installs new.deb. An earlier attempt may have been interrupted. */
export const INSTALL = `${START}
when_unlocked dpkg --configure --pending 2>/dev/null || true
# apt fails with an internal error if it should reinstall a package whose installation has failed.
again=
[ "$(dpkg-query --show --showformat '\${db:Status-Status}' essaim 2>/dev/null)" != installed ] || again=--reinstall
with_apt install $again --allow-downgrades ./new.deb
`

/**
 * Installs the dependencies of new.deb, so that the upgrade itself needs no network. Prints the new version, and `same`
 * if it is the installed one.
 */
export const PREPARE = `${START}${VERIFY}
old=$(dpkg-query --show --showformat '\${Version}' essaim) new=$(field Version)
dpkg --compare-versions "$new" ge "$old" || fail "version $new is older than the installed $old"
${DEPENDENCIES}
echo "$new" $([ "$new" != "$old" ] || echo same)
`

/**
 * The program of the unit that installs new.deb, and puts old.deb back unless the upgrade is kept within the seconds in
 * the file `limit`. The name of one empty file is the state, so a rename decides between this script and the daemon.
 * systemd starts it again after a failure or a power cut, and a second start rolls back unless the upgrade was kept.
 *
 * Then it watches essaimd, and rolls back if that has not run for 20 s in a row within the same limit. A daemon that
 * runs longer can take the order to roll back. A daemon that is `inactive` was stopped on purpose.
 */
export const SWITCH = `${START}
cd "$(dirname "$0")"
step() { mv "$1" "$2" 2>/dev/null && sync .; }
put() { until dpkg --install "$1" >log 2>&1; do grep -q 'locked by another process' log || { cat log; return 1; }; sleep 2; done; }
if step ordered installing; then
  echo 'the installation was interrupted' >reason
  (sleep "$(cat limit)"; echo "the new version was not healthy within $(cat limit) s" >reason || true; kill -KILL $$) &
  if put new.deb; then
    step installing waiting
    while [ -e waiting ]; do sleep 0.5; done
  elif why=$(grep -m 1 '^essaimd did not start' log); then echo "the new $why" >reason
  else echo "dpkg has failed: $(grep -A 1 -m 1 error log | tr '\\n' ' ')" >reason
  fi
  kill $!
fi
step installing undoing || step waiting undoing || true
failing=0 before=
while [ -e kept ]; do
  now=$(systemctl show --value --property MainPID,ActiveState essaimd | sort | xargs)
  case $now in *inactive) failing=0 ;; *active) [ "$now" != "$before" ] || failing=0 ;; esac
  if [ $failing -gt "$(cat limit)" ]; then
    echo 'the new essaimd keeps failing; see "journalctl -u essaimd" there' >reason
    step kept undoing || true
  fi
  failing=$((failing + 20)) before=$now
  for _ in $(seq 10); do [ ! -e kept ] || sleep 2; done
done
[ -e undoing ] || exit 0
put old.deb
step undoing undone
`

/** `script` is the path of `SWITCH`. The unit is written to /etc, where no package can break it. */
export const formatUnit = (script: string): string => `[Unit]
Description=Installs a new package of Essaim, or puts the old one back
ConditionPathExists=${script}
StartLimitIntervalSec=0

[Service]
ExecStart=/bin/sh -e ${script}
Restart=on-failure
RestartSec=2

[Install]
WantedBy=multi-user.target
`
