# Ruby with Rails, Puma and SQLite. /usr/src/shop is what `rails new` generates, with a Gemfile of Debian's gems.
tags=(rails:6)
long=true
gems=(ruby-{railties,activerecord,sqlite3,bundler} puma)
packages=(tzdata $(debian apt-cache depends --recurse --important "${gems[@]}" | grep -E '^(ruby|puma|rake|racc)' | grep -v :))
config='"Cmd": ["irb"], "Env": ['$PATH_VARIABLE', "LANG=C.UTF-8"]'

prepare() {
  rm -r usr/share/zoneinfo/{right,posix}
  # Ruby needs the base layer's libraries.
  cp -al . ../whole
  tar -xf "$base.tar" -C ../whole --skip-old-files
  mknod ../whole/dev/null c 1 3
  chroot ../whole rails new /usr/src/shop --quiet --api --minimal --skip-{bundle,git,listen,sprockets,test}
  mkdir -p usr/src
  mv ../whole/usr/src/shop usr/src/
  printf "gem '%s', require: false\n" railties activerecord sqlite3 puma >usr/src/shop/Gemfile
}
