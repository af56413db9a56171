#!/usr/bin/env bash
# Installs missing Debian packages for the tests: the programs that run containers, and other programs that tests
# connect to. `install-test-packages.sh only PROGRAM...` installs nothing but these programs.
set -euo pipefail
command -v apt-get >/dev/null || { echo 'nothing is installed, because this system has no apt-get' >&2; exit 1; }
programs=/usr/local/lib/essaim-tests
# Maps each command to its package.
declare -A packages=(
  [crun]=crun [runc]=runc [conmon]=conmon [tini-static]=tini [nft]=nftables [ip]=iproute2 [nsenter]=util-linux [busybox]=busybox-static [xz]=xz-utils [bzip2]=bzip2 [zstd]=zstd
  [rsync]=rsync [bwrap]=bubblewrap [btrfs]=btrfs-progs [getfattr]=attr [getfacl]=acl [python3]=python3-minimal
  [promtool]=prometheus [restic]=restic [rclone]=rclone
  [protoc]=protobuf-compiler [docker-registry]=docker-registry [skopeo]=skopeo [conntrack]=conntrack [curl]=curl [openssl]=openssl
  [haproxy]=haproxy [nginx]=nginx-light [php]=php-cli [git]=git [getfattr]=attr [setpriv]=util-linux [mkfs.ext4]=e2fsprogs
  [pebble]=pebble [knotd]=knot [socat]=socat [bindfs]=bindfs [ssh-add]=openssh-client [wireguard-go]=wireguard-go [wg]=wireguard-tools [ufw]=ufw
  [tcpdump]=tcpdump [ps]=procps [ssh-keygen]=openssh-client [chromium]=chromium [sshd]=openssh-server [faketime]=faketime
  [ethtool]=ethtool [zsh]=zsh
  # Benchmarks compare with dockerd. The end-to-end tests use its client as well as our own.
  [dockerd]=docker.io
)
# Additional packages for `npm run test:vagrant`.
[ "${1:-}" != vagrant ] || packages+=(
  [vagrant]=vagrant [libvirtd]=libvirt-daemon-system [virsh]=libvirt-clients [dnsmasq]=dnsmasq-base [iptables]=iptables
  [qemu-system-x86_64]=qemu-system-x86 [qemu-img]=qemu-utils [ssh]=openssh-client
  [mmdebstrap]=mmdebstrap [newuidmap]=uidmap [fakeroot]=fakeroot [sfdisk]=fdisk [mformat]=mtools
)
# Additional packages for `npm run test:systems`, `npm run release` and test/long.
[[ ! ${1:-} =~ ^(systems|long)$ ]] || packages+=([debootstrap]=debootstrap [apt-ftparchive]=apt-utils [gpg-agent]=gnupg [dumb-init]=dumb-init [catatonit]=catatonit)
# Additional packages for `npm run test:laptop`.
[ "${1:-}" != laptop ] || packages+=([debootstrap]=debootstrap)
# Additional packages for `npm run bench`.
[ "${1:-}" != bench ] || packages+=([wrk]=wrk [iperf3]=iperf3 [etcd]=etcd-server [caddy]=caddy)
# from_debian_13 PATH TARGET PACKAGE...: unpacks packages of Debian 13, and moves PATH of their files to TARGET in a
# separate directory, so that only tests use them.
from_debian_13() {
  local path=$1 target=$programs/$2 state
  shift 2
  [ ! -e "$target" ] || return 0
  echo "installing $*"
  state=$(mktemp -d)
  mkdir -p "$state"/{lists,cache}/partial "$state/cache/archives/partial" "$(dirname "$target")"
  echo 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main' >"$state/sources.list"
  local options=(-qq -o Dir::Etc::SourceList="$state/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$state/lists" -o Dir::Cache="$state/cache" -o APT::Sandbox::User=root)
  (cd "$state" && apt-get "${options[@]}" update && apt-get "${options[@]}" download "$@" && for deb in *.deb; do dpkg-deb -x "$deb" files; done && mv "files/$path" "$target") ||
    echo "$* could not be installed: tests of it are skipped" >&2
  rm -rf "$state"
}
# from_conda_forge PROGRAM PACKAGE [PATTERN]: for programs that Debian does not have. PATTERN finds one that is not in bin.
from_conda_forge() {
  [ ! -e "$programs/bin/$1" ] || return 0
  command -v micromamba >/dev/null || { echo "install $1, or micromamba" >&2; return 0; }
  echo "installing $2"
  mkdir -p $programs/bin
  micromamba create --quiet --yes --prefix "$programs/$1" --channel conda-forge "$2" >/dev/null
  ln -sf "$programs/$1"/${3:-bin/$1} "$programs/bin/$1"
}
# Debian 12 does not have acme.sh.
install_acme_sh() {
  from_debian_13 usr/share/acme.sh acme.sh acme.sh
  mkdir -p $programs/bin
  [ ! -e $programs/acme.sh ] || ln -sf $programs/acme.sh/acme.sh $programs/bin/acme.sh
}
from_this_system() {
  [ $# -gt 0 ] || return 0
  echo "installing $*"
  apt-get update -qq || true
  # Do not start services when their package is installed.
  policy=/usr/sbin/policy-rc.d
  if [ ! -e $policy ]; then
    printf '#!/bin/sh\nexit 101\n' >$policy && chmod +x $policy
    trap 'rm -f $policy' EXIT
  fi
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >/dev/null
}
missing=()
if [ "${1:-}" = only ]; then
  for command in "${@:2}"; do
    case $command in
      # In Debian 12, the client comes only together with dockerd.
      docker) from_debian_13 usr/bin/docker bin/docker docker-cli ;;
      acme.sh) install_acme_sh ;;
      restic-debian-13) from_debian_13 usr/bin/restic bin/restic-debian-13 restic ;;
      traefik) from_conda_forge traefik traefik=3.7.1 ;;
      oauth2-proxy) from_conda_forge oauth2-proxy oauth2-proxy=7.15.1 ;;
      sops) from_conda_forge sops go-sops ;;
      age-keygen) missing+=(age) ;;
      weed) from_conda_forge weed seaweedfs ;;
      gitea) from_conda_forge gitea gitea ;;
      # Later versions come without a client.
      mongod) from_conda_forge mongod mongodb=5 ;;
      tofu) from_conda_forge tofu opentofu=1.11.5 ;;
      terraform-provider-docker) from_conda_forge terraform-provider-docker terraform-provider-docker=4.2.0 'plugins/*/*/docker/*/*/*' ;;
      qemu-system-x86_64) missing+=(qemu-system-x86) ;;
      qemu-system-aarch64) missing+=(qemu-system-arm) ;;
      depmod) missing+=(kmod) ;;
      *) missing+=("${packages[$command]:-$command}") ;;
    esac
  done
  from_this_system "${missing[@]}"
  exit
fi
# Debian 12 has no packages for buildx and Compose 2.
[ "${1:-}" = vagrant ] || for name in docker-buildx docker-compose; do from_debian_13 usr/libexec/docker/cli-plugins/$name cli-plugins/$name $name; done
[ "${1:-}" = vagrant ] || install_acme_sh
# dockerd 26.1 is the reference for builds, and the peer of `npm run bench`.
[ "${1:-}" = vagrant ] || from_debian_13 usr dockerd-26/usr docker.io containerd
# Tests have no network, so their images of real applications are built here. A recipe with `long=true` is only for test/long and test/apps.
[ "${1:-long}" != long ] || for recipe in "$(dirname "$0")"/../test/apps/images/*/recipe.sh; do
  [ -n "${1:-}" ] || ! grep -qx long=true "$recipe" || continue
  image=$(basename "$(dirname "$recipe")")
  [ "$image" = base ] || "$(dirname "$0")"/../test/apps/build-image.sh "$image" >/dev/null || echo "cannot build the image $image" >&2
done
# HAProxy 3.0 with its libraries, for `npm run test:haproxy-3`.
[ "${1:-}" != haproxy-3 ] || from_debian_13 usr haproxy-3/usr haproxy libc6 libcrypt1 libgcc-s1 libjemalloc2 liblua5.4-0 \
  libopentracing-c-wrapper0t64 libopentracing1 libpcre2-8-0 libssl3t64 libstdc++6 libzstd1 zlib1g
for command in "${!packages[@]}"; do
  command -v "$command" >/dev/null || missing+=("${packages[$command]}")
done
# The quick start would install these, but its tests have no network.
missing+=($("$(dirname "$0")"/../deploy/package/missing-packages.sh busybox-static curl))
# docker-py has no command.
[ -d /usr/lib/python3/dist-packages/docker ] || missing+=(python3-docker)
# vagrant-libvirt has no command, so check for its documentation.
[ "${1:-}" != vagrant ] || [ -d /usr/share/doc/vagrant-libvirt ] || missing+=(vagrant-libvirt)
from_this_system "${missing[@]}"
# test/long has no network either, and boots machines with systemd from this root.
if [ "${1:-}" = long ]; then
  kit=$(dirname "$0")/../test/kit
  root=$("$kit/system-root.sh" bookworm "${ESSAIM_TEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/essaim}") &&
    "$kit/system-mirror.sh" "$root" >/dev/null && "$kit/bare-system.sh" container >/dev/null || echo 'cannot create the root of a Debian system' >&2
fi
