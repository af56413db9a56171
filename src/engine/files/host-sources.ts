/** Finds the host directories of bind mounts, which other containers may have replaced with links. */
import { dirname, resolve } from 'node:path'
import { checkLink, mayHang, runFileJob, type BindSource } from '../../runtime/file-jobs/index.ts'
import { readDate } from '../../shared/base/dates.ts'
import { permissionDenied } from '../../shared/base/errors.ts'
import { GRANTED_LABEL } from '../../shared/base/stack-labels.ts'
import { amountsToRoot } from '../../shared/volumes/root-paths.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import type { MountRecord } from '../record.ts'
import type { MountedDirectories } from './former-directories.ts'

/**
 * Links in these directories are not checked. They have many legitimate links to other places, and a container that can
 * write to one of these directories controls the host anyway.
 */
const SYSTEM_DIRECTORY = /^\/(dev|etc|lib|proc|run|sys|usr|var|var\/run)?$/

/** Cached results of `directoriesOf`. Each bind mount needs the directories of all containers. */
const knownDirectories = new WeakMap<Container, MountedDirectories>()

export const hasGrantedMounts = ({ facts }: Container): boolean => GRANTED_LABEL in facts.config.Labels

/** @throws permission-denied `bind-source-link`, `not-granted` */
export async function findHostSource(
  { containerIndex, formerDirectories, options }: EngineContext,
  container: Container,
  source: string,
  { rw }: MountRecord,
): Promise<BindSource> {
  const { clock } = options
  // The builder resolves the mounts of its temporary containers itself.
  const { temporary } = container.facts
  const all = temporary ? [] : containerIndex.all().map(directoriesOf)
  const writable = all.flatMap((directories) => directories.writable)
  const readOnly = rw ? all.flatMap((directories) => directories.readOnly) : []
  const isRemote = mayHang(source)
  const found = await runFileJob('findBindSource', { source, writable, readOnly }, { mayHang: isRemote, clock })
  for (const { path: link, madeMs } of temporary ? [] : found.links) {
    if (SYSTEM_DIRECTORY.test(dirname(link))) continue
    // A server has its own clock, so its links may be older than they look.
    const directory = formerDirectories.around(link, isRemote ? 0 : madeMs)
    if (directory === undefined) continue
    checkLink({ link, directory, source, real: found.real }, rw ? formerDirectories.readOnlyParts() : [])
  }
  if (hasGrantedMounts(container) && amountsToRoot(found.real, !rw, listOwnPaths(options, rw)))
    throw permissionDenied(
      'not-granted',
      `${source} amounts to root on this node; only an admin-only stack may mount it`,
    )
  if (rw && found.real !== source) noteWritable(container, found.real)
  return found
}

/** Returns the paths that a granted mount must not overlap. The node's code is no secret, so it may be read. */
function listOwnPaths(
  { dataRoot, execRoot, listCodePaths }: EngineContext['options'],
  isWritable: boolean,
): readonly string[] {
  const code = isWritable ? (listCodePaths?.() ?? []) : []
  return [dataRoot, execRoot, ...code]
}

export function noteWritable(container: Container, directory: string): void {
  const { progress } = container
  progress.writableFolders = [...new Set([...(progress.writableFolders ?? []), resolve(directory)])]
  knownDirectories.delete(container)
}

/**
 * Remembers the directories in which a container may have left links. Call it before the container's record is deleted.
 */
export async function rememberDirectories(
  { formerDirectories, options }: EngineContext,
  container: Container,
): Promise<void> {
  if (container.facts.temporary) return
  // Every run has new anonymous volumes. They would displace the other directories.
  const anonymous = container.mounts.filter((mount) => mount.anonymous).map(({ source }) => source)
  const { writable, readOnly } = directoriesOf(container)
  const named = writable.filter((directory) => !anonymous.includes(directory))
  await formerDirectories.add({ writable: named, readOnly }, readDate(options.clock).latestMs)
}

function sourcesOf({ mounts }: Container, isWritable: boolean): readonly string[] {
  return mounts
    .filter(({ rw, source }) => rw === isWritable && source.startsWith('/'))
    .map(({ source }) => resolve(source))
}

/** Returns the directories of the host and of volumes that a container can write to. */
export function directoriesOf(container: Container): MountedDirectories {
  const known = knownDirectories.get(container)
  if (known !== undefined) return known
  const writable = [...sourcesOf(container, true), ...(container.progress.writableFolders ?? [])]
  const directories = {
    writable: writable.filter((directory) => !SYSTEM_DIRECTORY.test(directory)),
    readOnly: sourcesOf(container, false).filter((part) =>
      writable.some((directory) => part.startsWith(`${directory}/`)),
    ),
  }
  knownDirectories.set(container, directories)
  return directories
}
