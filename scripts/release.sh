#!/usr/bin/env bash
# `npm run release` builds the packages for amd64 and arm64, and adds them to a signed apt repository in a directory.
# The directory also gets the client as an npm package, bills of materials, and signed checksums.
# docs/design/releasing.md describes the procedure.
set -euo pipefail
shopt -s nullglob
# Keep the key out of the environment of npm and the build.
key=${ESSAIM_SIGNING_KEY:-}
unset ESSAIM_SIGNING_KEY
ARCHITECTURES=(amd64 arm64)

usage() {
  cat <<'USAGE'
usage: ESSAIM_SIGNING_KEY=$(gpg --armor --export-secret-keys ID) npm run release -- [--out DIRECTORY] [--url URL] [--draft]

  --out DIRECTORY  the repository (default: out/release); packages of earlier releases in it stay available
  --url URL        where the directory will be served; the client then installs from there, unless the user names a package
  --draft          allow changed files, and a version without a tag or a section in CHANGELOG.md; compress less
USAGE
}
fail() { printf 'release: %s\n' "$*" >&2; exit 1; }

out='' url='' draft=no
while [ $# -gt 0 ]; do
  case "$1" in
    --out) [ $# -ge 2 ] || fail '--out takes a directory'; out=$(readlink -m "$2"); shift ;;
    --url) [ $# -ge 2 ] || fail '--url takes an address'; url=$2; shift ;;
    --draft) draft=yes ;;
    -h | --help) usage; exit ;;
    *) usage >&2; fail "unknown option '$1'" ;;
  esac
  shift
done
cd "$(dirname "$(readlink -f "$0")")/.."
out=${out:-$PWD/out/release}
node=node_modules/node/bin/node

check_source() {
  [ -z "$(git status --porcelain)" ] || fail 'the checkout has changes that are not committed'
  grep -q "^## ${version//./\\.} " CHANGELOG.md || fail "CHANGELOG.md has no heading '## $version (DATE)'"
  git tag --points-at HEAD | grep -qxF "v$version" || fail "this commit does not have the tag v$version"
}

sign() { gpg --homedir "$work/keys" --batch --quiet --yes --digest-algo SHA512 "$@"; }

# Signs once now, so that a useless key fails before the build.
import_key() {
  mkdir -m 700 "$work/keys"
  printf '%s\n' "$key" | sign --import || fail 'ESSAIM_SIGNING_KEY is not an OpenPGP key'
  sign --clearsign --output /dev/null <<<trial || fail 'ESSAIM_SIGNING_KEY cannot sign: it must be a valid secret key without a passphrase'
}

build_packages() {
  local architecture compression=best
  [ $draft = no ] || compression=fast
  $node scripts/build.ts
  for architecture in "${ARCHITECTURES[@]}"; do
    $node deploy/package/main.ts --arch "$architecture" --compression $compression --out "$work/new/pool"
  done
  sign --armor --output "$work/new/essaim.asc" --export
  $node deploy/package/client.ts --out "$work/new/client" ${url:+--repository "$url" --key "$work/new/essaim.asc"}
  $node deploy/package/sbom.ts "$work/new/sbom"
}

# Writes apt's lists and the checksums, and signs them. Runs in the repository's directory.
write_lists() {
  local architecture directory
  for architecture in "${ARCHITECTURES[@]}"; do
    directory=dists/stable/main/binary-$architecture
    mkdir -p "$directory"
    apt-ftparchive --arch "$architecture" packages pool >"$directory/Packages"
    gzip --keep --no-name "$directory/Packages"
  done
  local field fields=()
  for field in Origin=Essaim Label=Essaim Suite=stable Codename=stable Components=main "Architectures=${ARCHITECTURES[*]}"; do
    fields+=(-o "APT::FTPArchive::Release::$field")
  done
  apt-ftparchive "${fields[@]}" release dists/stable >"$work/Release"
  sign --clearsign --output dists/stable/InRelease "$work/Release"
  sha256sum pool/*.deb client/*.tgz sbom/*.json >SHA256SUMS
  sign --armor --detach-sign SHA256SUMS
  sign --armor --detach-sign "client/essaim-$version.tgz"
}

# Takes over the packages of earlier releases. They are about to be signed again, so they must be the ones that were
# signed before.
keep_earlier_packages() {
  local file packages=("$out"/pool/*.deb)
  [ ${#packages[@]} -gt 0 ] || return 0
  [ ! -e "$out/pool/essaim_${version}_amd64.deb" ] || fail "$out has version $version already: a published package must not change"
  cp "$out/SHA256SUMS" "$work/earlier"
  sign --verify "$out/SHA256SUMS.asc" "$work/earlier" 2>/dev/null || fail "$out/SHA256SUMS was not signed with this key"
  while read -r _ file; do cp --preserve=timestamps "$out/$file" "$work/new/$file"; done <"$work/earlier"
  (cd "$work/new" && sha256sum --check --quiet "$work/earlier") || fail "the files in $out differ from $out/SHA256SUMS"
}

[ -n "$key" ] || { usage >&2; fail 'ESSAIM_SIGNING_KEY is not set'; }
for program in apt-ftparchive gpg gpg-agent; do
  command -v $program >/dev/null || fail "$program is missing: apt-get install apt-utils gnupg"
done
scripts/install-modules.sh
version=$($node --print 'require("./package.json").version')
[ $draft = yes ] || check_source

work=$(mktemp -d)
trap 'gpgconf --homedir "$work/keys" --kill all; rm -rf "$work"' EXIT
# A web server reads the files as another user.
umask 022
mkdir -p "$work/new/"{pool,client,sbom}
import_key
keep_earlier_packages
build_packages
(cd "$work/new" && write_lists)
# Nothing has changed in the directory so far. Packages come first, so that no list names a missing one.
mkdir -p "$out/pool"
cp "$work/new/pool/"*"_${version}_"*.deb "$out/pool"
rm -r "$work/new/pool"
cp --recursive "$work/new/." "$out"
echo "$out has version $version, signed with the key $(sign --with-colons --list-keys | awk -F: '$1 == "fpr" { print $10; exit }')"
