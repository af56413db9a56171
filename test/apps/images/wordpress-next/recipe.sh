# The image `wordpress` with the newer WordPress of Debian 13. It has no wp-config.php, so it only upgrades a site.
source "$here/images/wordpress/recipe.sh"
source "$here/debian-13.sh"
tags=(wordpress:next)
long=true

prepare() {
  mkdir ../next
  (cd ../next && unpack_from_debian_13 wordpress)
  rm -r usr/share/wordpress
  mv ../next/usr/share/wordpress usr/share/
  install -m 755 "$here"/images/wordpress/{apache2-foreground,docker-entrypoint.sh,wp-config.php} usr/local/bin
  (source "$here/images/wordpress/recipe.sh" && prepare)
  rm usr/src/wordpress/wp-config.php
}
