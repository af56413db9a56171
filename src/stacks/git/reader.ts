/** Reads a checkout in a sandbox (project/process.ts). Files can make a parser take any time and memory. */
import { chownSync, lstatSync, writeFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { relative } from 'node:path'
import { deserialize } from 'node:v8'
import { EssaimError, invalidArgument, resourceExhausted } from '../../shared/base/errors.ts'
import { OWN_USERS } from '../../shared/base/own-users.ts'
import { asUser, canAnyUserRunNode, NODE_MOUNTS, READ_FILES, runConfinedToEnd } from '../../runtime/confined/index.ts'
import { resolveWithin } from '../../runtime/layers/index.ts'
import { LocalTrees, type LocalObjects } from '../file-trees/local.ts'
import type { ObjectSource } from '../file-trees/transfer.ts'
import type { GitComponents } from './contract.ts'
import type { ProjectOrder, ProjectResult, ReadProject } from './project/contract.ts'

/** Reading a project of the largest size takes about half a minute. */
const PROJECT_TIMEOUT_MS = 120_000
const PROJECT_HEAP_MB = 512
/** Includes buffers, and memory that V8 only reserves. */
const MAX_MEMORY_BYTES = 4 * 2 ** 30
/** The reader itself refuses half of this, with a clear error. */
const MAX_OBJECTS_BYTES = 128 << 20
/** The exit codes after SIGABRT, SIGSEGV, SIGTRAP and SIGXFSZ. Node exits so at the sandbox's limits. */
const OVER_LIMIT = [134, 139, 133, 153]
/** The exit codes after the timeout and after SIGKILL. The machine may have been busy or out of memory. */
const KILLED = [-1, 137]

/**
 * @throws invalid-argument `compose-file`; resource-exhausted `reader-killed`; internal `program-failed`; the signal's
 * reason
 */
export async function readProject(
  { program }: GitComponents,
  order: ProjectOrder,
  signal: AbortSignal,
): Promise<ReadProject> {
  const { directory, objectsFile } = order
  writeFileSync(objectsFile, '')
  chownSync(objectsFile, OWN_USERS.git, OWN_USERS.git)
  const sandbox = {
    command: [process.execPath, `--max-old-space-size=${PROJECT_HEAP_MB}`, program],
    privileges: canAnyUserRunNode() ? asUser('git') : READ_FILES,
    mounts: [
      ...NODE_MOUNTS,
      { source: directory, target: directory },
      { source: objectsFile, target: objectsFile, writable: true },
    ],
    proc: true,
    // Its heap has its own limit. Exceeding that fails the commit, which must not depend on the node's free memory.
    minMemoryBytes: MAX_MEMORY_BYTES,
    maxMemoryBytes: MAX_MEMORY_BYTES,
    maxFileBytes: MAX_OBJECTS_BYTES,
  }
  const options = { input: JSON.stringify(order), timeoutMs: PROJECT_TIMEOUT_MS, signal }
  const { stdout } = await runConfinedToEnd(sandbox, options).catch((error: unknown) => {
    throw explainFailure(error)
  })
  const result = JSON.parse(stdout) as ProjectResult
  if ('error' in result) throw invalidArgument('compose-file', result.error)
  return result
}

function explainFailure(cause: unknown): unknown {
  const exitCode = cause instanceof EssaimError ? Number(cause.facts['exitCode']) : NaN
  if (OVER_LIMIT.includes(exitCode))
    return invalidArgument('compose-file', `reading the project took more than ${PROJECT_HEAP_MB} MB`, { cause })
  // Other exit codes come from a sandbox that has not started, which is no fault of the commit.
  if (!KILLED.includes(exitCode)) return cause
  const message = `reading the project took more than ${PROJECT_TIMEOUT_MS / 1_000} s, or its process was killed`
  return resourceExhausted('reader-killed', message, { cause })
}

/**
 * Returns the trees that `readProject` has found. The reader names their files, so only files in the checkout count.
 */
export async function readTrees({
  directory,
  objectsFile,
}: Pick<ProjectOrder, 'directory' | 'objectsFile'>): Promise<ObjectSource> {
  const objects = deserialize(await readFile(objectsFile)) as LocalObjects
  const trees = new LocalTrees(objects)
  const isOwnFile = (path: string): boolean =>
    resolveWithin(directory, relative(directory, path)) === path && lstatSync(path).isFile()
  return {
    open(digest) {
      const object = objects.get(digest)
      if (object === undefined) return undefined
      return Buffer.isBuffer(object) || isOwnFile(object.path) ? trees.open(digest) : undefined
    },
  }
}
