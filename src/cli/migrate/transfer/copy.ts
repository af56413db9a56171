/** Measures and copies volumes and host folders, with rsync in a helper on each side. */
import { posix } from 'node:path'
import type { Mount } from '../../../shared/api-types/containers.ts'
import { failedPrecondition, messageOf } from '../../../shared/base/errors.ts'
import { formatSize } from '../../../shared/base/units.ts'
import { allEnded, type Waiting } from '../calls.ts'
import { bash, execute, run, type Execution, type Helpers, type Shell } from './helpers.ts'
import { sourceKey, type DataItem, type DataMeasurement } from '../model.ts'

/** As for a move between nodes (`runtime/volume/rsync.ts`). The labels of SELinux belong to their machine. */
const RSYNC = `rsync --archive --hard-links --acls --xattrs --sparse --numeric-ids --delete-before --force
  --modify-window=-1 --compress --compress-level=1 --timeout=300 --blocking-io
  --filter='-x security.selinux' --filter='-x system.*'`.replaceAll('\n', '')

/**
 * Lists the files that may have changed since the last pass, and then serves the receiver's rsync.
 *
 * rsync skips a file with the same size and modification time, but a program can keep both. No program can keep the inode
 * and the change time of a path. Files of the last two seconds count as changed in the next pass too, because the clock
 * of file times is coarse. The sync makes the next write to a mapped page set a time.
 */
const SEND = String.raw`path=$1 seen=/tmp/$2
  export LC_ALL=C
  sync -f "$path"
  settled=$(($(date +%s) - 2))
  { find "$path" -type f -printf '%C@ %i %P\0' || true; } 2>/dev/null | sort -z >"$seen.now"
  touch "$seen"
  comm -z -13 "$seen" "$seen.now" | cut -z -d ' ' -f 3- | sed -z 's,^,/,'
  printf '\0'
  { printf '%s\0' "$settled"; cat "$seen.now"; } | sort -z | sed -z "/^$settled\$/,\$d" >"$seen"
  read -r _ command
  set -f
  exec $command`

/**
 * Gives the listed files a time that no real file has, so that rsync compares their content. Its "remote shell" sends the
 * sender's command line, and connects it to the streams of this script.
 */
const RECEIVE = String.raw`path=$1 source=$2 isLive=$3
  while IFS= read -r -d '' file && [ -n "$file" ]; do
    file=$path${'$'}{file%/}
    if [ -f "$file" ]; then printf '%s\0' "$file"; fi
  done | xargs -0 -r touch -c -h -m -d @86400.123
  exec 3<&0 4>&1
  [ "$source" = "${'$'}{source%/}" ] || path=$path/
  status=0
  ${RSYNC} --rsh "bash --norc -c 'echo \"\$0 \$*\" >&4; cat <&0 >&4 & exec cat <&3'" "old:$source" "$path" >&2 || status=$?
  case $isLive$status in true23 | true24) status=0 ;; esac
  sync -f "$path"
  exit $status`

/** Prints `bytes empty file identity` for each path. */
const MEASURE = String.raw`for path; do
    bytes=$({ du -s -B1 "$path" || true; } 2>/dev/null | cut -f 1)
    echo "$bytes $(find "$path" -maxdepth 0 -printf %y -empty -printf -) $(cat /proc/sys/kernel/random/boot_id)$(stat -c %d:%i "$path")"
  done`

/** The same for the paths of a node, whose own programs follow its links. */
const LOOK = String.raw`chroot /host find / -maxdepth 0 >&2
  for path; do
    echo "0 $(chroot /host find -H "$path" -maxdepth 0 -printf %y -empty -printf - 2>/dev/null || echo d-)" \
      "$(cat /proc/sys/kernel/random/boot_id)$(chroot /host stat -L -c %d:%i "$path" 2>/dev/null)"
  done`

/** The items of one node, each with its path in the helpers. */
const byNode = (data: readonly DataItem[], side: 'from' | 'to') =>
  Map.groupBy(
    data.map((item, at) => ({ item, path: `/data/${at}` })),
    ({ item }) => item[side],
  )

function startReaders(helpers: Helpers, data: readonly DataItem[]): Promise<ReadonlyMap<string, Shell>> {
  const toMount = ({ kind, source: Source }: DataItem, Target: string): Mount =>
    kind === 'volume'
      ? { Type: 'volume', Source, Target, VolumeOptions: { NoCopy: true } }
      : { Type: 'bind', Source, Target }
  return startOnEach(byNode(data, 'from'), (node, all) =>
    helpers.startOld(
      node,
      all.map(({ item, path }) => toMount(item, path)),
      all.some(({ item }) => item.isPrivileged),
    ),
  )
}

function startWriters(helpers: Helpers, data: readonly DataItem[]): Promise<ReadonlyMap<string, Shell>> {
  // A mounted file cannot be replaced, so its folder is mounted.
  const toMount = ({ kind, target, labels, isFile }: DataItem, Target: string): Mount =>
    kind === 'volume'
      ? { Type: 'volume', Source: target, Target, VolumeOptions: { NoCopy: true, Labels: labels } }
      : {
          Type: 'bind',
          Source: isFile ? posix.dirname(target) : target,
          Target,
          BindOptions: { CreateMountpoint: true },
        }
  return startOnEach(byNode(data, 'to'), (node, all) =>
    helpers.startNew(node, {
      Mounts: all.map(({ item, path }) => toMount(item, path)),
      CapabilityAdd: all.some(({ item }) => item.isPrivileged) ? ['CAP_SYS_ADMIN'] : [],
    }),
  )
}

async function startOnEach<T>(groups: ReadonlyMap<string, T>, start: (node: string, group: T) => Promise<Shell>) {
  return new Map(await allEnded([...groups].map(async ([node, group]) => [node, await start(node, group)] as const)))
}

const writtenPath = ({ isFile, target }: DataItem, path: string): string =>
  isFile ? `${path}/${posix.basename(target)}` : path

function shellOf(shells: ReadonlyMap<string, Shell>, node: string): Shell {
  const found = shells.get(node)
  if (found === undefined) throw failedPrecondition('migrate-helper', `the node ${node} has no helper`)
  return found
}

/** Returns the measurements by `sourceKey`. */
export async function measure(helpers: Helpers, data: readonly DataItem[], waiting: Waiting) {
  const ask = async (shell: Shell, script: string, paths: readonly string[]): Promise<readonly string[][]> =>
    String(await run(shell, bash(script, ...paths), waiting))
      .split('\n')
      .map((line) => line.split(' '))
  const found = new Map<string, DataMeasurement>()
  const identities = new Map<string, string | undefined>()
  const readers = await startReaders(helpers, data)
  for (const [node, all] of byNode(data, 'from')) {
    const lines = await ask(
      shellOf(readers, node),
      MEASURE,
      all.map(({ path }) => path),
    )
    for (const [at, { item }] of all.entries()) {
      const [bytes, type = '', identity] = lines[at] ?? []
      found.set(sourceKey(item), { bytes: Number(bytes), isEmpty: type.endsWith('-'), isFile: !type.startsWith('d') })
      identities.set(sourceKey(item), identity)
    }
  }
  for (const [node, all] of byNode(
    data.filter(({ kind }) => kind === 'folder'),
    'to',
  )) {
    const shell = await helpers.startNew(node, {
      Mounts: [{ Type: 'bind', Source: '/', Target: '/host', ReadOnly: true }],
    })
    const lines = await ask(
      shell,
      LOOK,
      all.map(({ item }) => item.target),
    )
    for (const [at, { item }] of all.entries()) {
      const [, type, identity] = lines[at] ?? []
      const known = found.get(sourceKey(item))
      const onTarget = identity === identities.get(sourceKey(item)) ? 'same' : type === 'd-' ? 'nothing' : 'files'
      if (known !== undefined) found.set(sourceKey(item), { ...known, onTarget })
    }
  }
  return found
}

export interface Copier {
  /**
   * Makes the copies equal to their originals.
   *
   * @param isLive whether tasks may be writing, so that files which change or vanish are no error
   */
  pass(isLive: boolean, onBytes: (count: number) => void): Promise<void>
  /** Returns the time of each new node, in seconds since the epoch. */
  readClocks(): Promise<Readonly<Record<string, string>>>
}

/** @throws failed-precondition `migrate-space` */
export async function startCopier(
  helpers: Helpers,
  data: readonly DataItem[],
  measurements: ReadonlyMap<string, DataMeasurement>,
  waiting: Waiting,
): Promise<Copier> {
  const readers = await startReaders(helpers, data)
  const writers = await startWriters(helpers, data)
  for (const [node, all] of byNode(data, 'to')) await requireSpace(shellOf(writers, node), all, measurements, waiting)
  const copy = async (item: DataItem, at: number, isLive: boolean, onBytes: (count: number) => void): Promise<void> => {
    const path = `/data/${at}`
    const receive = bash(RECEIVE, writtenPath(item, path), item.isFile ? path : `${path}/`, String(isLive))
    const [sender, receiver] = await Promise.all([
      execute(shellOf(readers, item.from), bash(SEND, path, String(at)), waiting),
      execute(shellOf(writers, item.to), receive, waiting),
    ])
    // The receiver also learns of the sender's errors, and knows which of them count.
    const [sent, received] = await Promise.allSettled([
      relay(sender, receiver, onBytes),
      relay(receiver, sender, onBytes),
    ])
    const reasons = [sent, received].flatMap((each) => (each.status === 'rejected' ? messageOf(each.reason) : []))
    if (received.status === 'rejected')
      throw failedPrecondition('migrate-copy', `cannot copy ${item.source}: ${reasons.join('\n')}`)
  }
  return {
    async pass(isLive, onBytes) {
      const queue = [...data.entries()]
      const work = async (): Promise<void> => {
        for (let next = queue.shift(); next !== undefined; next = queue.shift())
          await copy(next[1], next[0], isLive, onBytes)
      }
      await allEnded(Array.from({ length: COPIES_AT_ONCE }, work))
    },
    async readClocks() {
      const read = async ([node, shell]: [string, Shell]) =>
        [node, String(await run(shell, ['date', '+%s.%N'], waiting)).trim()] as const
      return Object.fromEntries(await allEnded([...writers].map(read)))
    },
  }
}

/** sshd refuses more than ten logins at once. */
const COPIES_AT_ONCE = 4

async function relay(from: Execution, to: Execution, onBytes: (count: number) => void): Promise<void> {
  try {
    for await (const chunk of from.output) {
      onBytes(chunk.length)
      await new Promise((resolve) => to.input.write(chunk, resolve))
    }
  } finally {
    to.input.end()
  }
  await from.requireSuccess()
}

/** A full disk would also stop the tasks that the node has already. */
async function requireSpace(
  shell: Shell,
  all: readonly { readonly item: DataItem; readonly path: string }[],
  measurements: ReadonlyMap<string, DataMeasurement>,
  waiting: Waiting,
): Promise<void> {
  const script = `for path; do echo "$(stat -f -c '%i %a %S' "$path") $(du -sx -B1 "$path" | cut -f 1)"; done`
  const large = all.filter(({ item }) => !item.isFile)
  const lines = String(await run(shell, bash(script, ...large.map(({ path }) => path)), waiting)).split('\n')
  const needs = new Map<string, number>()
  for (const [at, { item }] of large.entries()) {
    const [disk = '', blocks, blockBytes, present] = lines[at]?.split(' ') ?? []
    const needed =
      (needs.get(disk) ?? 0) + Math.max((measurements.get(sourceKey(item))?.bytes ?? 0) - Number(present), 0)
    const free = Number(blocks) * Number(blockBytes)
    needs.set(disk, needed)
    if (needed > free)
      throw failedPrecondition(
        'migrate-space',
        `the new node of ${item.source} needs ${formatSize(needed)}, but has only ${formatSize(free)} free`,
      )
  }
}

const EXAMPLES = 3

/** Returns a sentence for each copy in which files have changed since the time of its node. */
export async function describeWrites(
  helpers: Helpers,
  data: readonly DataItem[],
  clocks: Readonly<Record<string, string>>,
  waiting: Waiting,
): Promise<readonly string[]> {
  const script = String.raw`find "$1" -newerct "@$2" -printf '%y %P\n' | sort -k 1,1r -k 2 | cut -c 3- | sed 's,^$,.,'`
  const writers = await startWriters(helpers, data)
  const sentences: string[] = []
  for (const [at, item] of data.entries()) {
    const command = bash(script, writtenPath(item, `/data/${at}`), clocks[item.to] ?? '0')
    const paths = String(await run(shellOf(writers, item.to), command, waiting))
      .split('\n')
      .filter(Boolean)
    if (paths.length > 0)
      sentences.push(
        `${item.target}: ${paths.length} files and folders have changed, such as ${paths.slice(0, EXAMPLES).join(', ')}`,
      )
  }
  return sentences
}
