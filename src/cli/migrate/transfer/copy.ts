/** Copies volumes and host directories, with rsync in a helper on each side. */
import assert from 'node:assert'
import { posix } from 'node:path'
import pLimit from 'p-limit'
import { failedPrecondition, messageOf } from '../../../shared/base/errors.ts'
import { allEnded, type Waiting } from '../calls.ts'
import { type Helpers } from './helpers.ts'
import { type DataItem, type DataMeasurement } from '../model.ts'
import { requireSpace } from './measure.ts'
import { mountCopies, mountOriginals, type MountedItem } from './mounted-data.ts'
import { bash, execute, run, type Execution } from './shell.ts'

/** As for a move between nodes (`runtime/volume/rsync.ts`). The labels of SELinux belong to their machine. */
const RSYNC = `rsync --archive --hard-links --acls --xattrs --sparse --numeric-ids --delete-before --force
  --modify-window=-1 --compress --compress-level=1 --timeout=300 --blocking-io
  --filter='-x security.selinux' --filter='-x system.*'`.replaceAll('\n', '')

/**
 * Lists the files that may have changed since the last pass, and then serves the receiver's rsync.
 *
 * rsync skips a file with the same size and modification time, but a program can keep both. No program can keep the
 * inode and the change time of a path. Files of the last two seconds count as changed in the next pass too, because the
 * clock of file times is coarse. The sync makes the next write to a mapped page set a time.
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
 * Gives the listed files a time that no real file has, so that rsync compares their content. Its "remote shell" sends
 * the sender's command line, and connects it to the streams of this script.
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

/** sshd refuses more than ten logins at a time. */
const MAX_CONCURRENT_COPIES = 4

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
  const originals = await mountOriginals(helpers, data)
  const copies = await mountCopies(helpers, data)
  await requireSpace(copies, measurements, waiting)
  const limit = pLimit(MAX_CONCURRENT_COPIES)
  return {
    async pass(isLive, onBytes) {
      const transfers = originals.map((original, index) => {
        const copy = copies[index]
        assert(copy !== undefined)
        return limit(() => copyItem(original, copy, { isLive, onBytes, waiting }))
      })
      await allEnded(transfers)
    },
    async readClocks() {
      const shells = new Map(copies.map(({ item, shell }) => [item.to, shell]))
      const readings = [...shells].map(async ([node, shell]) => {
        const output = await run(shell, ['date', '+%s.%N'], waiting)
        return [node, output.toString().trim()] as const
      })
      return Object.fromEntries(await allEnded(readings))
    },
  }
}

interface Pass {
  readonly isLive: boolean
  readonly onBytes: (count: number) => void
  readonly waiting: Waiting
}

async function copyItem(original: MountedItem, copy: MountedItem, { isLive, onBytes, waiting }: Pass): Promise<void> {
  waiting.signal.throwIfAborted()
  const { item, path } = original
  // With the slash, rsync copies the contents of the directory.
  const source = item.isFile ? path : `${path}/`
  const starts = [
    execute(original.shell, bash(SEND, path, posix.basename(path)), waiting),
    execute(copy.shell, bash(RECEIVE, copy.path, source, String(isLive)), waiting),
  ] as const
  const [sender, receiver] = await Promise.all(starts).catch(async (error: unknown) => {
    // The other program would wait for its partner for ever.
    await Promise.allSettled(starts.map(async (start) => (await start).input.destroy()))
    throw error
  })
  const [sent, received] = await Promise.allSettled([
    relay(sender, receiver, onBytes),
    relay(receiver, sender, onBytes),
  ])
  // The receiver also learns of the sender's errors, and knows which of them count.
  if (received.status === 'fulfilled') return
  const reasons = [sent, received].flatMap((each) => (each.status === 'rejected' ? messageOf(each.reason) : []))
  throw failedPrecondition('migrate-copy', `cannot copy ${item.source}: ${reasons.join('\n')}`)
}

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
