/** Finds the host folders of bind mounts, which other containers may have replaced with links. */
import { resolve } from 'node:path'
import { checkLink, mayHang, runFileJob, type BindSource } from '../../runtime/file-jobs/index.ts'
import { readDate } from '../../shared/base/dates.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import type { MountRecord } from '../record.ts'
import type { MountedFolders } from './former-folders.ts'

/**
 * Links in these folders are not checked. They have many legitimate links to other places, and a container that can
 * write to one of these folders controls the host anyway.
 */
const SYSTEM_FOLDER = /^\/(dev|etc|lib|proc|run|sys|usr|var|var\/run)?$/

/** Cached results of `foldersOf`. Each bind mount needs those of all containers. */
const knownFolders = new WeakMap<Container, MountedFolders>()

/** @throws permission-denied `bind-source-link` */
export async function findHostSource(
  { directory, formerFolders, options: { clock } }: EngineContext,
  container: Container,
  source: string,
  { rw }: MountRecord,
): Promise<BindSource> {
  // The builder resolves the mounts of its temporary containers itself.
  const { temporary } = container.facts
  const all = temporary ? [] : directory.all().map(foldersOf)
  const writable = all.flatMap((folders) => folders.writable)
  const readOnly = rw ? all.flatMap((folders) => folders.readOnly) : []
  const isRemote = mayHang(source)
  const found = await runFileJob('findBindSource', { source, writable, readOnly }, { mayHang: isRemote, clock })
  for (const { path: link, madeMs } of temporary ? [] : found.links) {
    // A server has its own clock, so its links may be older than they look.
    const folder = formerFolders.around(link, isRemote ? 0 : madeMs)
    if (folder === undefined) continue
    checkLink({ link, folder, source, real: found.real }, rw ? formerFolders.readOnlyParts() : [])
  }
  if (rw && found.real !== source) noteWritable(container, found.real)
  return found
}

export function noteWritable(container: Container, folder: string): void {
  const { progress } = container
  progress.writableFolders = [...new Set([...(progress.writableFolders ?? []), resolve(folder)])]
  knownFolders.delete(container)
}

/** Remembers the folders in which a container may have left links. Call it before the container's record is deleted. */
export async function rememberFolders({ formerFolders, options }: EngineContext, container: Container): Promise<void> {
  if (container.facts.temporary) return
  // Every run has new anonymous volumes. They would displace the other folders.
  const anonymous = container.mounts.filter((mount) => mount.anonymous).map(({ source }) => source)
  const { writable, readOnly } = foldersOf(container)
  const named = writable.filter((folder) => !anonymous.includes(folder))
  await formerFolders.add({ writable: named, readOnly }, readDate(options.clock).latestMs)
}

function sourcesOf({ mounts }: Container, isWritable: boolean): readonly string[] {
  return mounts
    .filter(({ rw, source }) => rw === isWritable && source.startsWith('/'))
    .map(({ source }) => resolve(source))
}

/** Returns the folders of the host and of volumes that a container can write to. */
export function foldersOf(container: Container): MountedFolders {
  const known = knownFolders.get(container)
  if (known !== undefined) return known
  const writable = [...sourcesOf(container, true), ...(container.progress.writableFolders ?? [])]
  const folders = {
    writable: writable.filter((folder) => !SYSTEM_FOLDER.test(folder)),
    readOnly: sourcesOf(container, false).filter((part) => writable.some((folder) => part.startsWith(`${folder}/`))),
  }
  knownFolders.set(container, folders)
  return folders
}
