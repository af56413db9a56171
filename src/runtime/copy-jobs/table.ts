/**
 * Lists the jobs. Requests and results are plain data, except that a result may have a stream named `archive`. A request
 * has the folder that the job reads as `source`, and the one that it changes as `target`.
 */
import { closeSync, openSync } from 'node:fs'
import { copyTree, OPEN_FOLDER, openInRoot, withRoot } from '../tree/index.ts'
import { getArchive, putArchive, statArchive } from './archives.ts'
import { copyIntoImage, unpackIntoImage } from './build-files.ts'
import type { JobParts } from './contract.ts'

interface FolderCopy {
  readonly source: string
  readonly path: string
  readonly target: string
}

/** Copies the content of the folder at `path` in the source. */
async function copyFolder({ source, path, target }: FolderCopy, { makeNode }: JobParts): Promise<void> {
  using opened = new DisposableStack()
  const from = withRoot(source, (root) => opened.adopt(openInRoot(root, path, OPEN_FOLDER), closeSync))
  const to = opened.adopt(openSync(target, OPEN_FOLDER), closeSync)
  await copyTree(from, to, { makeNode })
}

export const COPY_JOBS = { statArchive, getArchive, putArchive, copyIntoImage, unpackIntoImage, copyFolder }

export type CopyJobName = keyof typeof COPY_JOBS
export type CopyJobRequest<Name extends CopyJobName> = Parameters<(typeof COPY_JOBS)[Name]>[0]
export type CopyJobResult<Name extends CopyJobName> = Awaited<ReturnType<(typeof COPY_JOBS)[Name]>>

export type FolderField = 'source' | 'target'

/** One line of the helper's input. */
export interface CopyOrder {
  readonly name: CopyJobName
  readonly request: object
  /** The descriptors of these folders were sent before, after that of a socket for the upload or the archive. */
  readonly folders: readonly FolderField[]
}
