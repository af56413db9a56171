# Functions for the entry points of the images.

# Exports each given variable NAME. If NAME_FILE is set, the value comes from that file, which is usually a secret.
read_variables() {
  local name file
  for name in "$@"; do
    file=${name}_FILE
    if [ -n "${!file:-}" ]; then export "$name=$(<"${!file}")"; else export "$name=${!name:-}"; fi
    unset "$file"
  done
}

# Runs the files in /docker-entrypoint-initdb.d. The arguments are a command that reads SQL from its input.
run_init_files() {
  local file
  for file in /docker-entrypoint-initdb.d/*; do
    case $file in
      *.sh) if [ -x "$file" ]; then "$file"; else source "$file"; fi ;;
      *.sql) "$@" <"$file" ;;
      *.sql.gz) gzip -dc "$file" | "$@" ;;
    esac
  done
}

fail() {
  echo "Error: $*" >&2
  exit 1
}
