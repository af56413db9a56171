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
  OPEN_DIRECTORY,
  openInRoot,
  openNewDirectory,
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
  /** The owner from `--chown`. New directories on the way to the destination get it too. */
  readonly owner: Owner | undefined
}

interface ImageChange extends Instruction {
  /** The image's tree. */
  readonly target: string
  /** An absolute path; a slash at its end means a directory. */
  readonly destination: string
}

/** See `CopySource` in src/engine/build. */
export interface CopiedFiles {
  /** By default, all files of the directory. */
  readonly names?: readonly string[]
  readonly isDirectory: boolean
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
  const isDirectory = withRoot(target, (root) => statInRoot(root, path)?.isDirectory() === true)
  const isInto = files.isDirectory || destination.endsWith('/') || isDirectory
  const options = { ...toAttributes(request), makeNode }
  using opened = new DisposableStack()
  const from = opened.adopt(openSync(source, OPEN_DIRECTORY), closeSync)
  const to = opened.adopt(openDestination(target, isInto ? path : dirname(path), request), closeSync)
  try {
    if (files.isDirectory) await copyTree(from, to, { ...options, ...(files.names && { only: files.names }) })
    else await copyEntry(from, files.names?.[0] ?? '', to, isInto ? files.name : basename(path), options)
    if (files.isWhole && !isDirectory && !destination.endsWith('/')) copyAttributes(from, to, fstatSync(from), options)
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
    withRoot(target, (root) => openInRoot(root, Buffer.from(path, 'latin1'), OPEN_DIRECTORY))
  await extractInto(upload, openPath, toBytes(destination), {
    owner: (owner) => owner,
    noOverwriteDirNonDir: false,
    makeNode,
  })
}

/**
 * Opens a directory of the tree. Creates it and its parents if they are missing.
 * @returns a descriptor that the caller closes
 * @throws invalid-argument `copy-failed`; resource-exhausted `no-space`
 */
export function openDestination(tree: string, destination: string, options: Instruction): number {
  try {
    return withRoot(tree, (root) => openNewDirectory(root, resolveInRoot(root, destination), options.owner))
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
