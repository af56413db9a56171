/**
 * Copies files into the tree of an image that is being built. The image may contain links to any path: none is followed
 * out of the tree.
 */
import { closeSync, createReadStream, fstatSync, openSync } from 'node:fs'
import { mkdtemp } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { hasCode, invalidArgument, resourceExhausted, systemErrorCode } from '../../shared/base/errors.ts'
import type { ModeChange } from '../../shared/dockerfile/index.ts'
import { decompress, extract, extractInto, TarParser } from '../../runtime/layers/index.ts'
import {
  copyAttributes,
  copyEntry,
  copyTree,
  OPEN_FOLDER,
  openNewFolder,
  openInRoot,
  resolveInRoot,
  statInRoot,
  toBytes,
  withRoot,
  type CopyOptions as TreeCopyOptions,
  type Owner,
} from '../../runtime/tree/index.ts'
import type { CopySource } from './files.ts'
import { ROOT } from './owner.ts'

export interface CopyInstructionOptions {
  /** COPY or ADD, for error messages. */
  readonly instruction: string
  /** That of `--chown`. New folders on the way to the destination get it too. */
  readonly owner: Owner | undefined
  /** Whether the files keep their owners. Otherwise they belong to `owner`, or to root. */
  readonly keepsOwners: boolean
  /** Undefined keeps the mode of each file. */
  readonly mode: ModeChange | undefined
  /** A folder that is removed after the build. */
  readonly scratch: string
  readonly signal: AbortSignal
}

const EXTRACT_OPTIONS = [
  '--same-owner',
  '--xattrs',
  '--xattrs-include=security.capability',
  '--xattrs-include=user.*',
  '--delay-directory-restore',
  '--warning=no-timestamp',
  '--warning=no-unknown-keyword',
]

/**
 * Copies a source into the tree.
 * @param destination an absolute path; a slash at its end means a folder
 * @throws invalid-argument `copy-failed`; resource-exhausted `no-space`
 */
export async function copyInto(
  tree: string,
  source: CopySource,
  destination: string,
  options: CopyInstructionOptions,
): Promise<void> {
  const path = withRoot(tree, (root) => resolveInRoot(root, destination))
  const isFolder = withRoot(tree, (root) => statInRoot(root, path)?.isDirectory() === true)
  const isInto = source.isFolder || destination.endsWith('/') || isFolder
  const [name = ''] = source.names
  await withFolders(source.folder, tree, isInto ? path : dirname(path), options, async (from, to) => {
    if (source.isFolder) await copyTree(from, to, { ...attributesOf(options), only: source.names })
    else await copyEntry(from, name, to, isInto ? source.name : basename(path), attributesOf(options))
    if (source.isWhole && !isFolder && !destination.endsWith('/'))
      copyAttributes(from, to, fstatSync(from), attributesOf(options))
  })
}

/**
 * Unpacks an archive into a folder of the tree, with the owners and modes from the archive.
 * @throws invalid-argument `copy-failed`, `bad-archive`; resource-exhausted `no-space`
 */
export async function unpackInto(
  tree: string,
  archive: string,
  destination: string,
  options: CopyInstructionOptions,
): Promise<void> {
  closeSync(openDestination(tree, destination, options))
  const openPath = (path: string): number =>
    withRoot(tree, (root) => openInRoot(root, Buffer.from(path, 'latin1'), OPEN_FOLDER))
  const source = createReadStream(archive)
  try {
    const asInArchive = { owner: (owner: Owner) => owner, noOverwriteDirNonDir: false, signal: options.signal }
    await extractInto(source, openPath, toBytes(destination), asInArchive)
  } catch (cause) {
    const needsTar = hasCode(cause, 'bad-archive') || ['ENOENT', 'ENOTDIR'].includes(systemErrorCode(cause) ?? '')
    if (!needsTar) throw toCopyError(options, cause)
    await unpackWithTar(tree, archive, destination, options)
  } finally {
    source.destroy()
  }
}

/**
 * Unpacks what `extractInto` cannot: sparse files, and files whose parent is no folder in the image. tar would follow the
 * image's links, so it writes to an empty folder.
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
    folder: staging,
    options: EXTRACT_OPTIONS,
    errorPrefix: `${options.instruction} failed: `,
    signal: options.signal,
  })
  await withFolders(staging, tree, destination, options, (from, to) => copyTree(from, to, { signal: options.signal }))
}

function attributesOf({ owner = ROOT, keepsOwners, mode, signal }: CopyInstructionOptions): TreeCopyOptions {
  return {
    signal,
    ...(keepsOwners ? {} : { owner: () => owner }),
    ...(mode === undefined ? {} : { mode }),
  }
}

/** Opens the source folder and the destination folder. */
async function withFolders(
  source: string,
  tree: string,
  destination: string,
  options: CopyInstructionOptions,
  copy: (from: number, to: number) => Promise<void>,
): Promise<void> {
  using opened = new DisposableStack()
  const from = opened.adopt(openSync(source, OPEN_FOLDER), closeSync)
  const to = opened.adopt(openDestination(tree, destination, options), closeSync)
  try {
    await copy(from, to)
  } catch (cause) {
    throw toCopyError(options, cause)
  }
}

/**
 * Opens a folder of the tree. Creates it and its parents if they are missing.
 * @returns a descriptor that the caller closes
 * @throws invalid-argument `copy-failed`; resource-exhausted `no-space`
 */
export function openDestination(
  tree: string,
  destination: string,
  options: Pick<CopyInstructionOptions, 'instruction' | 'owner'>,
): number {
  try {
    return withRoot(tree, (root) => openNewFolder(root, resolveInRoot(root, destination), options.owner))
  } catch (cause) {
    throw failed(options, `${destination} is not a directory`, cause)
  }
}

function toCopyError(options: CopyInstructionOptions, cause: unknown): unknown {
  return cause instanceof Error && 'syscall' in cause ? failed(options, cause.message, cause) : cause
}

function failed({ instruction }: Pick<CopyInstructionOptions, 'instruction'>, why: string, cause: unknown): Error {
  return systemErrorCode(cause) === 'ENOSPC'
    ? resourceExhausted('no-space', `${instruction} failed: no space left on device`, { cause })
    : invalidArgument('copy-failed', `${instruction} failed: ${why}`, { cause })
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
