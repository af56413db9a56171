#!/bin/bash
# Copies WordPress into an empty volume, as the `wordpress` image on Docker Hub does.
set -eo pipefail
if [[ $1 == apache2* ]] && [ ! -e index.php ]; then
  echo "WordPress not found in $PWD - copying now..." >&2
  tar -c -C /usr/src/wordpress --owner www-data --group www-data . | tar -x --skip-old-files
fi
exec "$@"
