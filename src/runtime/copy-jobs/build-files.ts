/** Implements COPY and ADD. The image may contain links to any path: none is followed out of its tree. */
import { closeSync, fstatSync, openSync } from 'node:fs'
import { basename, dirname } from 'node:path'
import { invalidArgument, resourceExhausted, systemErrorCode } from '../../shared/base/errors.ts'
import { parseMode } from '../../shared/dockerfile/mode.ts'
import { extractInto } from '../layers/extract-into.ts'
import {
  copyAttributes,
  copyEntry,
  copyTree,
  OPEN_FOLDER,
  openInRoot,
  openNewFolder,
  resolveInRoot,
  statInRoot,
  toBytes,
  withRoot,
  type CopyOptions,
  type Owner,
} from '../tree/index.ts'
import type { JobParts } from './contract.ts'

interface Instruction {
  /** Its name, for error messages. */
  readonly instruction: string
  /** That of `--chown`. New folders on the way to the destination get it too. */
  readonly owner: Owner | undefined
}

interface ImageChange extends Instruction {
  /** The image's tree. */
  readonly target: string
  /** An absolute path; a slash at its end means a folder. */
  readonly destination: string
}

/** See `CopySource` in src/engine/build. */
export interface CopiedFiles {
  /** By default, all files of the folder. */
  readonly names?: readonly string[]
  readonly isFolder: boolean
  readonly isWhole?: true
  readonly name: string
}

interface ImageCopy extends ImageChange {
  readonly source: string
  readonly files: CopiedFiles
  readonly keepsOwners: boolean
  readonly chmod: string
}

/** @throws invalid-argument `copy-failed`; resource-exhausted `no-space` */
export async function copyIntoImage(request: ImageCopy, { makeNode }: JobParts): Promise<void> {
  const { source, target, destination, files } = request
  const path = withRoot(target, (root) => resolveInRoot(root, destination))
  const isFolder = withRoot(target, (root) => statInRoot(root, path)?.isDirectory() === true)
  const isInto = files.isFolder || destination.endsWith('/') || isFolder
  const options = { ...toAttributes(request), makeNode }
  using opened = new DisposableStack()
  const from = opened.adopt(openSync(source, OPEN_FOLDER), closeSync)
  const to = opened.adopt(openDestination(target, isInto ? path : dirname(path), request), closeSync)
  try {
    if (files.isFolder) await copyTree(from, to, { ...options, ...(files.names && { only: files.names }) })
    else await copyEntry(from, files.names?.[0] ?? '', to, isInto ? files.name : basename(path), options)
    if (files.isWhole && !isFolder && !destination.endsWith('/')) copyAttributes(from, to, fstatSync(from), options)
  } catch (cause) {
    throw toCopyError(request, cause)
  }
}

function toAttributes({ owner = { uid: 0, gid: 0 }, keepsOwners, chmod }: ImageCopy): CopyOptions {
  const mode = parseMode(chmod)
  return { ...(!keepsOwners && { owner: () => owner }), ...(mode && { mode }) }
}

/** Unpacks an archive with its own owners and modes. @throws invalid-argument `copy-failed`; see `extractInto` */
export async function unpackIntoImage(request: ImageChange, { upload, makeNode }: JobParts): Promise<void> {
  const { target, destination } = request
  closeSync(openDestination(target, destination, request))
  const openPath = (path: string): number =>
    withRoot(target, (root) => openInRoot(root, Buffer.from(path, 'latin1'), OPEN_FOLDER))
  await extractInto(upload, openPath, toBytes(destination), {
    owner: (owner) => owner,
    noOverwriteDirNonDir: false,
    makeNode,
  })
}

/**
 * Opens a folder of the tree. Creates it and its parents if they are missing.
 * @returns a descriptor that the caller closes
 * @throws invalid-argument `copy-failed`; resource-exhausted `no-space`
 */
export function openDestination(tree: string, destination: string, options: Instruction): number {
  try {
    return withRoot(tree, (root) => openNewFolder(root, resolveInRoot(root, destination), options.owner))
  } catch (cause) {
    throw failed(options, `${destination} is not a directory`, cause)
  }
}

/** Names the instruction in an error of the system, and returns other errors as they are. */
export function toCopyError(options: Instruction, cause: unknown): unknown {
  return cause instanceof Error && 'syscall' in cause ? failed(options, cause.message, cause) : cause
}

function failed({ instruction }: Instruction, why: string, cause: unknown): Error {
  return systemErrorCode(cause) === 'ENOSPC'
    ? resourceExhausted('no-space', `${instruction} failed: no space left on device`, { cause })
    : invalidArgument('copy-failed', `${instruction} failed: ${why}`, { cause })
}
