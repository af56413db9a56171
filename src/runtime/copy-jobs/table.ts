/**
 * Lists the jobs. Requests and results are plain data, except that a result may have a stream named `archive`. A
 * request has the directory that the job reads as `source`, and the one that it changes as `target`.
 */
import { closeSync, openSync } from 'node:fs'
import { copyTree, OPEN_DIRECTORY, openInRoot, withRoot } from '../tree/index.ts'
import { getArchive, putArchive, statArchive } from './archives.ts'
import { copyIntoImage, unpackIntoImage } from './build-files.ts'
import type { JobParts } from './contract.ts'

interface DirectoryCopy {
  readonly source: string
  readonly path: string
  readonly target: string
}

/** Copies the content of the directory at `path` in the source. */
async function copyDirectory({ source, path, target }: DirectoryCopy, { makeNode }: JobParts): Promise<void> {
  using opened = new DisposableStack()
  const from = withRoot(source, (root) => opened.adopt(openInRoot(root, path, OPEN_DIRECTORY), closeSync))
  const to = opened.adopt(openSync(target, OPEN_DIRECTORY), closeSync)
  await copyTree(from, to, { makeNode })
}

export const COPY_JOBS = { statArchive, getArchive, putArchive, copyIntoImage, unpackIntoImage, copyDirectory }

export type CopyJobName = keyof typeof COPY_JOBS
export type CopyJobRequest<Name extends CopyJobName> = Parameters<(typeof COPY_JOBS)[Name]>[0]
export type CopyJobResult<Name extends CopyJobName> = Awaited<ReturnType<(typeof COPY_JOBS)[Name]>>

export type DirectoryField = 'source' | 'target'

/** One line of the helper's input. */
export interface CopyOrder {
  readonly name: CopyJobName
  readonly request: object
  /**
   * The descriptors of these directories were sent earlier, following the descriptor of a socket for the upload or the
   * archive.
   */
  readonly directories: readonly DirectoryField[]
}
