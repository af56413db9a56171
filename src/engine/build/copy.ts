/** Copies files into the tree of an image that is being built. The work is done in a sandbox. */
import { createReadStream } from 'node:fs'
import { mkdtemp } from 'node:fs/promises'
import { join } from 'node:path'
import { hasCode, systemErrorCode } from '../../shared/base/errors.ts'
import { runCopyJob, toCopyError, type CopiedFiles, type CopyJobOptions } from '../../runtime/copy-jobs/index.ts'
import { decompress, extract, TarParser } from '../../runtime/layers/index.ts'
import type { Owner } from '../../runtime/tree/index.ts'
import type { DirectoryMapping } from '../../runtime/userns/index.ts'
import { TAR_ATTRIBUTE_OPTIONS } from '../../runtime/tree/index.ts'

export interface CopyInstructionOptions {
  /** COPY or ADD, for error messages. */
  readonly instruction: string
  /** The owner from `--chown`. New directories on the way to the destination get it too. */
  readonly owner: Owner | undefined
  /** Whether the files keep their owners. Otherwise they belong to `owner`, or to root. */
  readonly keepsOwners: boolean
  /** The mode from `--chmod`; '' keeps the mode of each file. */
  readonly chmod: string
  /** Gives sources the shifted owners that the image's tree has. Undefined if the tree's owners are not shifted. */
  readonly mapping?: DirectoryMapping | undefined
  /** A directory that is removed after the build. */
  readonly scratch: string
  readonly signal: AbortSignal
}

const EXTRACT_OPTIONS = [
  '--same-owner',
  ...TAR_ATTRIBUTE_OPTIONS,
  '--delay-directory-restore',
  '--warning=no-timestamp',
  '--warning=no-unknown-keyword',
]

/**
 * Copies a source into the tree.
 * @param destination an absolute path; a slash at its end means a directory
 * @throws invalid-argument `copy-failed`; resource-exhausted `no-space`
 */
export async function copyInto(
  tree: string,
  source: CopiedFiles & { readonly directory: string },
  destination: string,
  options: CopyInstructionOptions,
): Promise<void> {
  const { instruction, owner, keepsOwners, chmod } = options
  using mapped = options.mapping?.mapDirectories()
  const directories = { source: mapped?.place(source.directory) ?? source.directory, target: tree }
  const request = { ...directories, files: source, destination, instruction, owner, keepsOwners, chmod }
  await runCopyJob('copyIntoImage', request, toJobOptions(options))
}

/**
 * Unpacks an archive into a directory of the tree, with the owners and modes from the archive.
 * @throws invalid-argument `copy-failed`, `bad-archive`; resource-exhausted `no-space`
 */
export async function unpackInto(
  tree: string,
  archive: string,
  destination: string,
  options: CopyInstructionOptions,
): Promise<void> {
  const request = { target: tree, destination, instruction: options.instruction, owner: options.owner }
  const source = createReadStream(archive)
  try {
    await runCopyJob('unpackIntoImage', request, { ...toJobOptions(options), upload: source })
  } catch (cause) {
    const needsTar = hasCode(cause, 'bad-archive') || ['ENOENT', 'ENOTDIR'].includes(systemErrorCode(cause) ?? '')
    if (!needsTar) throw toCopyError(options, cause)
    await unpackWithTar(tree, archive, destination, options)
  } finally {
    source.destroy()
  }
}

/**
 * Unpacks archives that `extractInto` cannot handle: sparse files, and files whose parent is no directory in the image.
 * tar would follow the image's links, so it writes to an empty directory.
 */
async function unpackWithTar(
  tree: string,
  archive: string,
  destination: string,
  options: CopyInstructionOptions,
): Promise<void> {
  const staging = await mkdtemp(join(options.scratch, 'archive-'))
  await extract({
    archive: createReadStream(archive),
    directory: staging,
    options: EXTRACT_OPTIONS,
    errorPrefix: `${options.instruction} failed: `,
    signal: options.signal,
  })
  await copyInto(tree, { directory: staging, isDirectory: true, name: '' }, destination, {
    ...options,
    keepsOwners: true,
    chmod: '',
  })
}

function toJobOptions({ scratch, mapping, signal }: CopyInstructionOptions): CopyJobOptions {
  return { subject: scratch, owners: { kind: mapping ? 'shifted' : 'needs-root' }, signal }
}

/** Returns whether ADD unpacks a file: whether it is a tar archive, compressed or not. */
export async function isArchive(path: string): Promise<boolean> {
  const source = createReadStream(path)
  try {
    const { stream } = await decompress(source)
    const parser = new TarParser()
    for await (const chunk of stream as AsyncIterable<Buffer>) {
      parser.feed(chunk)
      if (parser.seenEntry) return true
    }
    return false
  } catch (error) {
    if (hasCode(error, 'bad-archive')) return false
    throw error
  } finally {
    source.destroy()
  }
}
