# shellcheck shell=bash
# Sourced by quickstart.sh when the nodes are namespaces of this machine. Needs root and npm, and installs the rest.

# Maps each command to its Debian package.
declare -A packages=([crun]=crun [conmon]=conmon [tini-static]=tini [haproxy]=haproxy [restic]=restic [rclone]=rclone [nft]=nftables [ip]=iproute2 [nsenter]=util-linux [busybox]=busybox-static [tar]=tar [rsync]=rsync [bwrap]=bubblewrap [btrfs]=btrfs-progs [xz]=xz-utils [zstd]=zstd [bzip2]=bzip2 [curl]=curl)

install_packages() {
  local missing=() program
  for program in "${!packages[@]}"; do
    command -v "$program" >/dev/null || missing+=("${packages[$program]}")
  done
  [ ${#missing[@]} -eq 0 ] && return
  command -v apt-get >/dev/null || fail "please install: ${missing[*]}"
  step "installing ${missing[*]}"
  apt-get update -qq || true
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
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
  install_packages >&2
  scripts/install-modules.sh >&2
  case $1 in up | bare) build ;; esac
  exec node_modules/node/bin/node deploy/quickstart/main.ts "$@"
}
