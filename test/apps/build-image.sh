#!/usr/bin/env bash
# build-image.sh NAME: builds images/NAME from Debian 12's packages, and prints the path of an archive for `docker load`.
# Reuses an archive that was built from the same files. Needs root, and Debian's mirror for the first build.
#
# Packages are only unpacked, which is much faster than installing them. images/NAME/recipe.sh defines:
#
#   tags       the names of the image
#   packages   Debian packages; the libraries that they depend on are added
#   config     the members of the image's Config, as JSON
#   prepare    a function that runs in the unpacked tree, and does what the packages' scripts would have done
#
# The other files of images/NAME go to /usr/local/bin. Each image has two layers: images/base and its own.
set -euo pipefail
umask 022
export LC_ALL=C
here=$(dirname "$(readlink -f "$0")")
cache=${ESSAIM_TEST_IMAGES:-/var/cache/essaim-tests/images}
name=$1
[ -e "$here/images/$name/recipe.sh" ] || { echo "there is no image $name in $here/images" >&2; exit 1; }
# Libraries that are large, and that the programs load only for features that no test uses.
UNUSED_LIBRARIES='^lib(llvm|perl|.*-perl$|js-|pam-modules|pam-runtime)'

# Prints the path in the cache for an image. It changes with every file that the image is made from.
cached() {
  echo "$cache/$1-$(cd "$here" && cat build-image.sh images/base/* "images/$1"/* | sha256sum | cut -c 1-12)"
}

# Runs an apt program with its own lists, so that the result does not depend on this machine's system.
debian() {
  "$1" -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$work/lists" \
    -o Dir::State::status=/dev/null -o Dir::Cache="$work" -o Dir::Cache::pkgcache=packages.bin \
    -o Acquire::GzipIndexes=false -o Acquire::Retries=3 -o APT::Sandbox::User=root "${@:2}"
}

update_lists() {
  mkdir -p "$work/lists/partial"
  printf 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/%s main\n' \
    'debian bookworm' 'debian-security bookworm-security' >"$work/sources.list"
  debian apt-get update
}

# Prints the given packages and all libraries that they need.
with_libraries() {
  local known='' found
  found=$(printf '%s\n' "$@" | sort -u)
  while [ "$found" != "$known" ]; do
    known=$found
    found=$({
      echo "$known"
      debian apt-cache depends --important $known | awk '$1 ~ /Depends:$/ && $2 ~ /^(lib|zlib)/ { print $2 }' | grep -Ev "$UNUSED_LIBRARIES"
    } | sort -u)
  done
  echo "$found"
}

# add_user NAME ID HOME: for recipes. Adds a user and a group with that name and number.
add_user() {
  mkdir -p etc
  for file in passwd group; do [ -e etc/$file ] || tar -xf "$base.tar" ./etc/$file; done
  echo "$1:*:$2:$2::$3:/bin/bash" >>etc/passwd
  echo "$1:x:$2:" >>etc/group
}

# build_layer NAME TARGET PRESENT: writes TARGET.tar, and the list of its packages to TARGET.packages. Leaves out the
# packages that the file PRESENT lists.
build_layer() (
  source "$here/images/$1/recipe.sh"
  mkdir -p "$work/$1"/{debs,root/usr/local/bin}
  cd "$work/$1/debs"
  with_libraries "${packages[@]}" | grep -vxFf "$3" >"$2.packages"
  debian apt-get download $(cat "$2.packages")
  for deb in *.deb; do
    dpkg-deb --fsys-tarfile "$deb" | tar -x -C ../root --exclude=./usr/share/{doc,man,info,locale,lintian} --exclude=gconv
  done
  cd ../root
  find "$here/images/$1" -type f ! -name recipe.sh -exec install -m 755 {} usr/local/bin \;
  prepare
  tar -c --numeric-owner --sort=name -f ../layer.tar .
  mv ../layer.tar "$2.tar"
)

digest() { sha256sum "$1" | cut -d ' ' -f 1; }

# Writes the archive in the format of `docker save`. The layers are not compressed, so they load faster.
build_archive() (
  source "$here/images/$name/recipe.sh"
  cd "$work"
  ln "$base.tar" base.tar
  cat >config.json <<JSON
{ "architecture": "$(dpkg --print-architecture)", "os": "linux", "created": "$(date -u +%FT%TZ)", "config": { $config },
  "rootfs": { "type": "layers", "diff_ids": ["sha256:$(digest base.tar)", "sha256:$(digest own.tar)"] } }
JSON
  names=$(printf '"%s",' "${tags[@]}")
  echo "[{ \"Config\": \"config.json\", \"RepoTags\": [${names%,}], \"Layers\": [\"base.tar\", \"own.tar\"] }]" >manifest.json
  tar -cf image.tar manifest.json config.json base.tar own.tar
  mv image.tar "$archive"
)

base=$(cached base)
archive=$(cached "$name").tar
if [ ! -e "$archive" ]; then
  mkdir -p "$cache"
  # One build at a time. Results appear by a rename, so readers need no lock.
  exec 9>"$cache/lock"
  flock 9
  if [ ! -e "$archive" ]; then
    work=$cache/work
    # A failed build leaves its files. The package lists stay for the next one.
    mkdir -p "$work"
    find "$work" -mindepth 1 -maxdepth 1 ! -name lists ! -name packages.bin -exec rm -rf {} +
    PATH_VARIABLE='"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"'
    update_lists >&2
    [ -e "$base.tar" ] || build_layer base "$base" /dev/null >&2
    build_layer "$name" "$work/own" "$base.packages" >&2
    build_archive >&2
  fi
fi
echo "$archive"
