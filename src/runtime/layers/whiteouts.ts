/**
 * Converts the deletions in a layer from the archive's form (`.wh.name`, `.wh..wh..opq`) to the form of overlayfs
 * (device 0:0, opaque attribute).
 *
 * Source: OCI image specification, "Whiteouts"; kernel documentation, overlayfs.
 */
import { chmodSync, lstatSync, mkdirSync } from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import { invalidArgument, systemErrorCode } from '../../shared/base/errors.ts'
import { sealTree } from '../tree/index.ts'
import { makeOpaque, makeWhiteout } from './linux/syscalls.ts'

export const WHITEOUT_PREFIX = '.wh.'
export const OPAQUE_MARK = '.wh..wh..opq'

/** After this many whiteouts or parent directories, other work can run. Each takes a few system calls. */
const STEPS_PER_BATCH = 64
/** Length of a path in an error message. */
const SHOWN_CHARACTERS = 256

/** Prefix of aufs' own marks, which are ignored. */
const AUFS_PREFIX = '.wh..wh.'

/** Its names are byte strings. */
export interface Whiteout {
  /** Path of the directory, '' for the root. */
  readonly directory: string
  /** Name of the deleted entry; undefined when the directory's whole content in lower layers is deleted. */
  readonly name: string | undefined
}

/**
 * Returns what an archive entry deletes, or undefined when it is not a whiteout.
 *
 * @throws invalid-argument `bad-whiteout` if the deleted name is empty, `.` or `..`
 */
export function parseWhiteout(path: string): Whiteout | undefined {
  const slash = path.lastIndexOf('/')
  const base = path.slice(slash + 1)
  const directory = slash === -1 ? '' : path.slice(0, slash)
  if (base === OPAQUE_MARK) return { directory, name: undefined }
  if (base.startsWith(AUFS_PREFIX) || !base.startsWith(WHITEOUT_PREFIX)) return undefined
  const name = base.slice(WHITEOUT_PREFIX.length)
  if (name === '' || name === '.' || name === '..')
    throw invalidArgument('bad-whiteout', `invalid whiteout in layer: ${path}`)
  return { directory, name }
}

/**
 * Applies whiteouts to an unpacked layer.
 *
 * If the same layer also adds the deleted entry, it was replaced. A directory then becomes opaque. Any other file
 * already hides the lower entry.
 *
 * @throws invalid-argument `bad-whiteout` for a path that leads out of the layer
 */
export async function applyWhiteouts(
  layerDirectory: string,
  whiteouts: readonly Whiteout[],
  signal?: AbortSignal,
): Promise<void> {
  if (whiteouts.length === 0) return
  using layer = sealTree(layerDirectory, 'write')
  // No other process writes to the layer, so a resolved directory stays valid. The whiteouts of one directory usually
  // follow each other.
  let last: { readonly path: string; readonly real: string } | undefined
  let steps = 0
  const letOthersRun = async (): Promise<void> => {
    steps += 1
    if (steps % STEPS_PER_BATCH === 0) await setImmediate()
    signal?.throwIfAborted()
  }
  for (const whiteout of whiteouts) {
    await letOthersRun()
    if (last?.path !== whiteout.directory)
      last = { path: whiteout.directory, real: await realDirectory(layer.path, whiteout.directory, letOthersRun) }
    try {
      if (whiteout.name === undefined) makeOpaque(`${last.real}/.`)
      else applyOne(`${last.real}/${whiteout.name}`)
    } catch (error) {
      throw nameError(error, whiteout.directory)
    }
  }
}

/** Returns an error for a name that is too long for the filesystem: the archive is then invalid. */
function nameError(error: unknown, path: string): unknown {
  return systemErrorCode(error) === 'ENAMETOOLONG'
    ? invalidArgument(
        'bad-whiteout',
        `invalid whiteout in layer: ${path.slice(0, SHOWN_CHARACTERS)}: file name too long`,
        { cause: error },
      )
    : error
}

function applyOne(path: string): void {
  const present = lstatSync(Buffer.from(path, 'latin1'), { throwIfNoEntry: false })
  if (present === undefined) makeWhiteout(path)
  else if (present.isDirectory()) makeOpaque(path)
}

/**
 * Returns a directory in the layer and creates it if it is missing. Refuses symbolic links in the path, because they
 * could lead out of the layer.
 */
async function realDirectory(layerDirectory: string, path: string, letOthersRun: () => Promise<void>): Promise<string> {
  let directory = layerDirectory
  for (const part of path.split('/').filter((part) => part !== '' && part !== '.')) {
    if (part === '..') throw invalidArgument('bad-whiteout', `invalid whiteout in layer: ${path} leads out of it`)
    await letOthersRun()
    directory = `${directory}/${part}`
    makeDirectory(directory, path)
  }
  return directory
}

function makeDirectory(directory: string, path: string): void {
  const bytes = Buffer.from(directory, 'latin1')
  try {
    mkdirSync(bytes, 0o755)
    chmodSync(bytes, 0o755)
  } catch (error) {
    if (systemErrorCode(error) !== 'EEXIST') throw nameError(error, path)
    if (!lstatSync(bytes).isDirectory())
      throw invalidArgument('bad-whiteout', `invalid whiteout in layer: ${path} is not a directory`)
  }
}
