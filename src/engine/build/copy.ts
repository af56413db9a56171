/**
 * Copies files into the tree of an image that is being built. The image may contain links to any path: none is followed
 * out of the tree.
 */
import { closeSync, createReadStream, openSync } from 'node:fs'
import { mkdtemp } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { hasCode, invalidArgument, messageOf, resourceExhausted, systemErrorCode } from '../../shared/base/errors.ts'
import { decompress, extract, TarParser } from '../../runtime/layers/index.ts'
import {
  copyEntry,
  copyTree,
  OPEN_FOLDER,
  openNewFolder,
  readTextInRoot,
  statInRoot,
  withRoot,
  type CopyOptions as TreeCopyOptions,
  type Owner,
} from '../../runtime/tree/index.ts'
import type { CopySource } from './files.ts'

export interface CopyInstructionOptions {
  /** COPY or ADD, for error messages. */
  readonly instruction: string
  /** Undefined keeps the owner of each file. */
  readonly owner: Owner | undefined
  /** Octal. '' keeps the mode of each file. */
  readonly mode: string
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
  const isFolder = withRoot(tree, (root) => statInRoot(root, destination)?.isDirectory() === true)
  const isInto = source.isFolder || destination.endsWith('/') || isFolder
  const [name = ''] = source.names
  await withFolders(source.folder, tree, isInto ? destination : dirname(destination), options, async (from, to) => {
    if (source.isFolder) await copyTree(from, to, { ...attributesOf(options), only: source.names })
    else await copyEntry(from, name, to, isInto ? source.name : basename(destination), attributesOf(options))
  })
}

/**
 * Unpacks an archive into a folder of the tree, with the owners from the archive. It is first unpacked into an empty
 * folder, because tar would follow the image's links.
 */
export async function unpackInto(
  tree: string,
  archive: string,
  destination: string,
  scratch: string,
  options: CopyInstructionOptions,
): Promise<void> {
  const staging = await mkdtemp(join(scratch, 'archive-'))
  await extract({
    archive: createReadStream(archive),
    folder: staging,
    options: EXTRACT_OPTIONS,
    errorPrefix: `${options.instruction} failed: `,
    signal: options.signal,
  })
  await withFolders(staging, tree, destination, options, (from, to) =>
    copyTree(from, to, attributesOf({ ...options, owner: undefined })),
  )
}

function attributesOf({ owner, mode, signal }: CopyInstructionOptions): TreeCopyOptions {
  return {
    signal,
    ...(owner === undefined ? {} : { owner: () => owner }),
    ...(mode === '' ? {} : { mode: Number.parseInt(mode, 8) }),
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
    throw cause instanceof Error && 'syscall' in cause ? failed(options, cause.message, cause) : cause
  }
}

/**
 * Opens a folder of the tree. Creates it and its parents if they are missing.
 * @returns a descriptor that the caller closes
 * @throws invalid-argument `copy-failed`; resource-exhausted `no-space`
 */
export function openDestination(tree: string, destination: string, options: CopyInstructionOptions): number {
  try {
    return withRoot(tree, (root) => openNewFolder(root, destination, options.owner))
  } catch (cause) {
    throw failed(options, `${destination} is not a directory`, cause)
  }
}

function failed({ instruction }: CopyInstructionOptions, why: string, cause: unknown): Error {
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

/**
 * Parses `user[:group]`: numbers, or names from the tree's own files. If the group is missing, it is the one with the
 * same name as the user, or else the same number.
 */
export function resolveOwner(tree: string, text: string): Owner {
  if (text === '') return { uid: 0, gid: 0 }
  const [user = '', group] = text.split(':')
  try {
    const uid = parseId(tree, 'user', user)
    if (group !== undefined) return { uid, gid: parseId(tree, 'group', group) }
    return { uid, gid: /^\d+$/.test(user) ? uid : (entryOf(tree, 'group', user) ?? uid) }
  } catch (error) {
    throw invalidArgument('bad-owner', `unable to convert uid/gid chown string to host mapping: ${messageOf(error)}`)
  }
}

function parseId(tree: string, kind: 'user' | 'group', name: string): number {
  const id = /^\d+$/.test(name) ? Number(name) : entryOf(tree, kind, name)
  if (id === undefined)
    throw new Error(`can't find ${kind === 'user' ? 'uid' : 'gid'} for ${kind} ${name}: no such ${kind}: ${name}`)
  return id
}

/** Returns the third field of a line of /etc/passwd or /etc/group. */
function entryOf(tree: string, kind: 'user' | 'group', name: string): number | undefined {
  const lines = readTextInRoot(tree, kind === 'user' ? '/etc/passwd' : '/etc/group')
    .split('\n')
    .map((line) => line.split(':'))
  const id = lines.find(([entry]) => entry === name)?.[2]
  return id === undefined || !/^\d+$/.test(id) ? undefined : Number(id)
}
