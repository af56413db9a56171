/** Writes `load.sh`, which gives the archives of an exported project to Docker. It needs only `docker` and POSIX. */
import { toArchivedName, type StackExport } from '../api-types/stack-export.ts'
import { quoteWord } from '../syntax/shell.ts'
import { topDirectoryOf } from './export-layout.ts'

type LoadedVolume = StackExport['Volumes'][number] & {
  readonly dockerName: string
  /** Set if the data goes into this directory of the project instead of a volume. */
  readonly directory: string | undefined
}

/** Each `path` is that of an archive in the project's directory. */
export interface ProjectArchives {
  /** See `chooseOwnPrefix`. */
  readonly ownPrefix: string
  /** One archive for each node. */
  readonly volumes: readonly { readonly path: string; readonly volumes: readonly LoadedVolume[] }[]
  readonly images: readonly { readonly path: string; readonly image: string; readonly tag: string }[]
  /** Mounted parts of images, such as the project's own files. Each is unpacked into its `directory`. */
  readonly mounts: readonly {
    readonly path: string
    readonly image: string
    readonly subpath: string
    readonly directory: string
  }[]
}

/** A directory has this prefix until it is complete. No directory of a project starts with it. */
const INCOMPLETE = '+incomplete-'

/** `docker cp` keeps the owners in an archive, and needs no program in the container. So its image is empty. */
const FUNCTIONS = String.raw`#!/bin/sh
# Loads the images, volumes and files of this directory into Docker. It never changes a volume or directory that exists.
set -eu
cd "$(dirname "$0")"
# The value of --mount is a line of CSV, in which this path is quoted.
here=$(printf '%s\n' "$PWD" | sed 's/"/""/g')
helper=essaim-load-$$
unfinished=

clean_up() {
  docker rm "$helper" >/dev/null 2>&1 || true
  docker rmi "$helper" >/dev/null 2>&1 || true
  # Nothing must start on a part of the data.
  [ -z "$unfinished" ] || docker volume rm $unfinished >/dev/null
}
trap clean_up EXIT
trap 'exit 1' HUP INT TERM

require_new_volume() {
  if docker volume inspect "$1" >/dev/null 2>&1; then
    echo "The volume $1 exists already. To replace its data, remove it first." >&2
    exit 1
  fi
}

require_new_directory() {
  if [ -e "$1" ] || [ -L "$1" ]; then
    echo "The directory $1 exists already. To replace its data, remove it first." >&2
    exit 1
  fi
}

load_image() {
  loaded=$(docker load --quiet --input "$1")
  docker tag "$(echo "$loaded" | sed -n '1s/^Loaded image[^:]*: //p')" "$2"
}

unpack_files() {
  mkdir -p "$2"
  tar -xzpof "$1" -C "$2"
}

create_volume() {
  docker volume create "$1" >/dev/null
  unfinished="$unfinished $1"
}

fill_volumes() {
  archive=$1
  shift
  docker create --name "$helper" "$@" "$helper" none >/dev/null
  # At a terminal, Docker would report "Successfully copied 0B". Older clients have no --quiet.
  output=$(docker cp - "$helper:/" <"$archive" 2>&1) || { echo "$output" >&2; exit 1; }
  docker rm "$helper" >/dev/null
}

dd if=/dev/zero count=2 2>/dev/null | docker import - "$helper" >/dev/null
`

const formatCall = (name: string, ...args: readonly string[]): string => [name, ...args.map(quoteWord)].join(' ')

/** With a remote Docker, `--mount` fails. `--volume` would fill a directory there, and leave this one empty. */
function formatMountFlag({ dockerName, directory, Name }: LoadedVolume): string {
  const target = `/${toArchivedName(Name)}`
  if (directory === undefined) return quoteWord(`--volume=${dockerName}:${target}`)
  const escape = (path: string): string => path.replaceAll('"', '""')
  const rest = `/${escape(INCOMPLETE + directory)}","target=${escape(target)}"`
  return `'--mount=type=bind,"source='"$here"${quoteWord(rest)}`
}

export function formatLoadScript({ volumes, images, mounts }: ProjectArchives): string {
  const loaded = volumes.flatMap((archive) => archive.volumes)
  const names = loaded.flatMap(({ dockerName, directory }) => (directory === undefined ? dockerName : []))
  const directories = loaded.flatMap(({ directory }) => directory ?? [])
  const tops = [...new Set(directories.map(topDirectoryOf))]
  return [
    FUNCTIONS,
    // Compose creates a volume of this name for a part of a directory, and would use an existing one instead.
    ...loaded.map(({ dockerName }) => formatCall('require_new_volume', dockerName)),
    ...tops.flatMap((top) => [top, INCOMPLETE + top]).map((path) => formatCall('require_new_directory', path)),
    ...mounts.map(({ path, directory }) => formatCall('unpack_files', path, directory)),
    ...names.map((name) => formatCall('create_volume', name)),
    ...directories.map((directory) => formatCall('mkdir -p', INCOMPLETE + directory)),
    ...volumes.map((archive) =>
      [formatCall('fill_volumes', archive.path), ...archive.volumes.map(formatMountFlag)].join(' '),
    ),
    ...tops.map((top) => formatCall('mv', INCOMPLETE + top, top)),
    // A killed script cannot remove its volumes. Without the images, Compose does not start on a part of the data.
    ...images.map(({ path, tag }) => formatCall('load_image', path, tag)),
    'unfinished=',
    `echo 'Loaded. Start the project with "docker compose up".'\n`,
  ].join('\n')
}
