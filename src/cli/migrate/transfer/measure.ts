/** Looks at volumes and host directories: their size, the free space for them, and what has changed in them. */
import { failedPrecondition } from '../../../shared/base/errors.ts'
import { formatSize } from '../../../shared/base/units.ts'
import type { Waiting } from '../calls.ts'
import { sourceKey, type DataItem, type DataMeasurement } from '../model.ts'
import { Helpers } from './helpers.ts'
import { mountCopies, mountOriginals, type MountedItem } from './mounted-data.ts'
import { bash, run } from './shell.ts'

/** Prints `bytes type identity` for each path. The type is `d` for a directory, and ends with `-` if it is empty. */
const MEASURE = String.raw`for path; do
    bytes=$({ du -s -B1 "$path" || true; } 2>/dev/null | cut -f 1)
    echo "$bytes $(find "$path" -maxdepth 0 -printf %y -empty -printf -) $(cat /proc/sys/kernel/random/boot_id)$(stat -c %d:%i "$path")"
  done`

/** The same for the paths of a node, whose own programs follow its links. */
const MEASURE_ON_HOST = String.raw`chroot /host find / -maxdepth 0 >&2
  for path; do
    echo "0 $(chroot /host find -H "$path" -maxdepth 0 -printf %y -empty -printf - 2>/dev/null || echo d-)" \
      "$(cat /proc/sys/kernel/random/boot_id)$(chroot /host stat -L -c %d:%i "$path" 2>/dev/null)"
  done`

/** Prints `disk free-blocks block-size used-bytes` for each path. */
const MEASURE_SPACE = `for path; do echo "$(stat -f -c '%i %a %S' "$path") $(du -sx -B1 "$path" | cut -f 1)"; done`

/** Prints what has changed in $1 since the time $2, files before directories. */
const LIST_CHANGES = String.raw`find "$1" -newerct "@$2" -printf '%y %P\n' | sort -k 1,1r -k 2 | cut -c 3- | sed 's,^$,.,'`
const EXAMPLES = 3

/** Runs a script that prints one line for each path, once on each node. Returns the words of each item's line. */
async function askEach(
  mounted: readonly MountedItem[],
  script: string,
  waiting: Waiting,
): Promise<ReadonlyMap<DataItem, readonly string[]>> {
  const responses = new Map<DataItem, readonly string[]>()
  for (const [shell, group] of Map.groupBy(mounted, (each) => each.shell)) {
    const output = await run(shell, bash(script, ...group.map(({ path }) => path)), waiting)
    const lines = output.toString().split('\n')
    for (const [index, { item }] of group.entries()) responses.set(item, lines[index]?.split(' ') ?? [])
  }
  return responses
}

/** Returns the measurements by `sourceKey`. @throws failed-precondition `migrate-helper`, `migrate-program` */
export async function measure(
  helpers: Helpers,
  data: readonly DataItem[],
  waiting: Waiting,
): Promise<ReadonlyMap<string, DataMeasurement>> {
  const originals = await askEach(await mountOriginals(helpers, data), MEASURE, waiting)
  const targets = await askEach(await mountNewHosts(helpers, data), MEASURE_ON_HOST, waiting)
  const measurements = new Map<string, DataMeasurement>()
  for (const [item, [bytes, type = '', identity = '']] of originals) {
    const target = targets.get(item)
    measurements.set(sourceKey(item), {
      bytes: Number(bytes),
      isEmpty: type.endsWith('-'),
      isFile: !type.startsWith('d'),
      ...(target && { onTarget: classifyTarget(target, identity) }),
    })
  }
  return measurements
}

/** Mounts the root of each new node that would get a host directory. The paths are the node's own paths. */
async function mountNewHosts(helpers: Helpers, data: readonly DataItem[]): Promise<readonly MountedItem[]> {
  const directories = data.filter(({ kind }) => kind === 'folder')
  const mounted: MountedItem[] = []
  for (const [node, items] of Map.groupBy(directories, ({ to }) => to)) {
    const shell = await helpers.startNew(node, {
      Mounts: [{ Type: 'bind', Source: '/', Target: '/host', ReadOnly: true }],
    })
    mounted.push(...items.map((item) => ({ item, shell, path: item.target })))
  }
  return mounted
}

function classifyTarget([, type, identity]: readonly string[], originalIdentity: string): 'same' | 'nothing' | 'files' {
  if (identity === originalIdentity) return 'same'
  return type === 'd-' ? 'nothing' : 'files'
}

/** A full disk would also stop the tasks that the node has already. @throws failed-precondition `migrate-space` */
export async function requireSpace(
  copies: readonly MountedItem[],
  measurements: ReadonlyMap<string, DataMeasurement>,
  waiting: Waiting,
): Promise<void> {
  const directories = copies.filter(({ item }) => !item.isFile)
  const neededByDisk = new Map<string, number>()
  for (const [item, [diskId, freeBlocks, blockBytes, copiedBytes]] of await askEach(
    directories,
    MEASURE_SPACE,
    waiting,
  )) {
    const disk = `${item.to} ${diskId}`
    const totalBytes = measurements.get(sourceKey(item))?.bytes ?? 0
    const neededBytes = (neededByDisk.get(disk) ?? 0) + Math.max(totalBytes - Number(copiedBytes), 0)
    neededByDisk.set(disk, neededBytes)
    const freeBytes = Number(freeBlocks) * Number(blockBytes)
    if (neededBytes > freeBytes)
      throw failedPrecondition(
        'migrate-space',
        `the new node of ${item.source} needs ${formatSize(neededBytes)}, but has only ${formatSize(freeBytes)} free`,
      )
  }
}

/** Returns a sentence for each copy in which files have changed since the time of its node. */
export async function describeWrites(
  helpers: Helpers,
  data: readonly DataItem[],
  clocks: Readonly<Record<string, string>>,
  waiting: Waiting,
): Promise<readonly string[]> {
  const sentences: string[] = []
  for (const { item, shell, path } of await mountCopies(helpers, data)) {
    const output = await run(shell, bash(LIST_CHANGES, path, clocks[item.to] ?? '0'), waiting)
    const changed = output.toString().split('\n').filter(Boolean)
    if (changed.length === 0) continue
    const examples = changed.slice(0, EXAMPLES).join(', ')
    sentences.push(`${item.target}: ${changed.length} files and directories have changed, such as ${examples}`)
  }
  return sentences
}
