# shellcheck shell=sh
# Sourced by the scripts that replace node_modules and dist, so that `essaim ... | essaim ...` builds only once.
# macOS has no flock, so the lock is a symbolic link whose target is the holder's process id.

# lock_build ROOT: waits for other builds of this checkout, and holds the lock until the shell exits.
lock_build() {
  lock=$1/.build-lock
  announced=
  # The quick start and the tests run as root, also in a user's checkout.
  if [ -e "$1/dist" ] && [ ! -w "$1/dist" ]; then
    echo "cannot build, because another user owns $1/dist. Run: sudo chown -R \$USER '$1'" >&2
    exit 1
  fi
  while :; do
    if ! holder=$(readlink "$lock"); then
      if failure=$(ln -s $$ "$lock" 2>&1); then break; fi
      [ -L "$lock" ] || { echo "$failure" >&2; exit 1; }
    elif [ "$holder" != $$ ] && kill -0 "$holder" 2>/dev/null; then
      [ "$holder" = "$announced" ] || echo "waiting for the build of process $holder, which holds $lock" >&2
      announced=$holder
      sleep 1
    else
      # The holder was killed.
      rm -f "$lock" || exit 1
    fi
  done
  trap 'rm -f "$lock"' EXIT
}
