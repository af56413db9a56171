/** A bash script that prints all that a copy of the working directory must keep, including which names are linked. */
export const DESCRIBE = `
  find . -printf '%p %y %m %U:%G %n %T@ %l\\n' | sort
  find . -type f -print0 | sort -z | xargs -r0 md5sum
  find . ! -type d -print0 | sort -z | xargs -r0 stat -c %i | awk '!($1 in first) { first[$1] = NR } { print first[$1] }'
  find . -print0 | sort -z | xargs -0 getfattr -h -d -m - -e hex`
