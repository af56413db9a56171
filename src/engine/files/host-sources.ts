/** Finds the host folders of bind mounts, which other containers may have replaced with links. */
import { resolve } from 'node:path'
import { mayHang, runFileJob, type BindSource } from '../../runtime/file-jobs/index.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import type { MountRecord } from '../record.ts'

/** A container that can write to one of these controls the host anyway. They have many links to other places. */
const SYSTEM_FOLDER = /^\/(dev|etc|lib|proc|run|sys|usr|var|var\/run)?$/

/** @throws permission-denied `bind-source-link` */
export function findHostSource(
  { directory, options: { clock } }: EngineContext,
  container: Container,
  source: string,
  { rw }: MountRecord,
): Promise<BindSource> {
  // The builder resolves the mounts of its temporary containers itself.
  const all = container.facts.temporary ? [] : directory.all()
  const writable = [...new Set(all.flatMap(writableFolders))].filter((folder) => !SYSTEM_FOLDER.test(folder))
  const readOnly = rw ? [...new Set(all.flatMap(readOnlyParts))] : []
  return runFileJob('findBindSource', { source, writable, readOnly }, { mayHang: mayHang(source), clock })
}

export function noteWritable({ progress }: Container, folder: string): void {
  progress.writableFolders = [...new Set([...(progress.writableFolders ?? []), resolve(folder)])]
}

function sourcesOf({ mounts }: Container, isWritable: boolean): readonly string[] {
  return mounts
    .filter(({ rw, source }) => rw === isWritable && source.startsWith('/'))
    .map(({ source }) => resolve(source))
}

function writableFolders(container: Container): readonly string[] {
  return [...sourcesOf(container, true), ...(container.progress.writableFolders ?? [])]
}

/** Returns the parts of a container's writable folders that it has mounted read-only. */
function readOnlyParts(container: Container): readonly string[] {
  return sourcesOf(container, false).filter((part) =>
    writableFolders(container).some((folder) => part.startsWith(`${folder}/`)),
  )
}
