#!/usr/bin/env bash
# missing-packages.sh [PACKAGE...]: prints on one line those of Essaim's dependencies, and of these packages, that this
# Debian system has not installed. The package's control file is the only list of the dependencies.
set -euo pipefail
depends=$(sed -n 's/ ([^)]*)//g; s/,//g; s/^Depends: //p' "$(dirname "$0")/debian/essaim/control")
installed=$(dpkg-query --show --showformat '${Package} ${db:Status-Status}\n')
missing=()
for package in $depends "$@"; do
  grep -qxF "$package installed" <<<"$installed" || missing+=("$package")
done
echo "${missing[*]}"
