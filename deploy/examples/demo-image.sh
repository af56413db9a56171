#!/bin/sh
# Creates an image with a small web server from this machine's static busybox. Downloads nothing.
#
#   demo-image.sh [NAME]        imports the image into this machine's node (default name: essaim/demo:1)
#   demo-image.sh --tar FILE    writes the image's files as a tar archive
#   demo-image.sh --changes     prints the image's settings for `essaim image import --change`, one per line
set -eu

# The server logs each request. The first process of a container ignores SIGTERM by default, so a trap ends it.
changes='CMD ["sh", "-c", "trap \"exit 0\" TERM; httpd -f -vv -p 80 -h /www & wait"]
EXPOSE 80
ENV PATH=/bin'

write_tar() {
  busybox=$(command -v busybox) || { echo 'demo-image.sh: busybox is missing: apt-get install busybox-static' >&2; exit 1; }
  root=$(mktemp -d)
  trap 'rm -rf "$root"' EXIT
  for path in bin etc tmp proc sys dev www/cgi-bin counter/cgi-bin; do mkdir -p "$root/$path"; done
  cp "$(readlink -f "$busybox")" "$root/bin/busybox"
  chroot "$root" /bin/busybox true 2>/dev/null || { echo "demo-image.sh: $busybox needs libraries: apt-get install busybox-static" >&2; exit 1; }
  for applet in sh httpd sleep echo cat ls ps ip wget nslookup nc env hostname top kill date true false; do ln -s busybox "$root/bin/$applet"; done
  echo 'root:x:0:0:root:/:/bin/sh' >"$root/etc/passwd"
  echo 'root:x:0:' >"$root/etc/group"
  # The page shows the task, its node, and the client's address.
  cat >"$root/www/cgi-bin/index.cgi" <<'CGI'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
# The server's socket accepts IPv4 and IPv6. Show an IPv4 client's address in its usual form.
client=${REMOTE_ADDR#[[]::ffff:}
echo "task $TASK on node $NODE serves client ${client%]}${GREETING:+, $GREETING}"
CGI
  # A second site counts its visits in /data.
  cat >"$root/counter/cgi-bin/index.cgi" <<'CGI'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
date >>/data/visits && busybox sync /data/visits
echo "visit $(busybox wc -l </data/visits) on node $NODE"
CGI
  chmod 755 "$root" "$root"/*/cgi-bin/index.cgi
  tar --numeric-owner --owner=0 --group=0 -C "$root" -cf "$1" .
}

case ${1:-} in
  --changes) echo "$changes" ;;
  --tar) write_tar "$2" ;;
  -*) sed -n 's/^#   //p' "$0" >&2; exit 1 ;;
  *)
    archive=$(mktemp)
    write_tar "$archive"
    trap 'rm -rf "$root" "$archive"' EXIT
    name=${1:-essaim/demo:1}
    set --
    while read -r change; do set -- "$@" --change "$change"; done <<EOT
$changes
EOT
    essaim image import "$@" "$archive" "$name"
    ;;
esac
