# shellcheck shell=bash
# Sourced by quickstart.sh when the nodes are namespaces of this machine. Needs root and npm, and installs the rest.

install_packages() {
  # On other systems, the check of the machine names the programs that are missing.
  command -v apt-get >/dev/null || return 0
  local missing
  missing=$(deploy/package/missing-packages.sh busybox-static curl)
  [ -n "$missing" ] || return 0
  step "installing $missing"
  scripts/apt-get.sh update || true
  # shellcheck disable=SC2086
  scripts/apt-get.sh install -y --no-install-recommends $missing
}

build() {
  local newest
  newest=$(find src dashboard proto/gen scripts/build.ts package-lock.json -newer dist/essaimd.js -print -quit 2>/dev/null || echo none)
  if [ ! -e dist/essaimd.js ] || [ -n "$newest" ]; then
    step 'building'
    node_modules/node/bin/node scripts/build.ts
  fi
}

# run COMMAND NODE
run() {
  scripts/install-modules.sh >&2
  case $1 in
    up | bare)
      install_packages >&2
      build
      ;;
  esac
  exec node_modules/node/bin/node deploy/quickstart/main.ts "$@"
}
