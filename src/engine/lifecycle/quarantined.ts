/** Protects containers whose records cannot be read. Their processes, networks and files stay as they are. */
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import { conflict } from '../../shared/base/errors.ts'
import { shortId } from '../../shared/base/ids.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import type { Container } from '../container.ts'
import { bundleDirectory, type EngineContext } from '../context.ts'
import { removeResources } from './orphans.ts'

/** Reserves the names of quarantined containers, and every unused volume that may be theirs. */
export function reserveFor(
  { records, containerIndex, options: { volumes } }: EngineContext,
  ids: readonly string[],
): void {
  const unused = volumes.list(new Map([['dangling', ['true']]]))
  for (const id of ids) {
    for (const { Name } of unused) volumes.refer(Name, id)
    bestEffortSync('reserve the name of a quarantined container', () => {
      const name = records.findName(id)
      if (name !== undefined) containerIndex.reserve(name, id)
    })
  }
}

/** Undoes `reserveFor`. */
export function releaseReserved({ containerIndex, options: { volumes } }: EngineContext, id: string): void {
  for (const { Name } of volumes.list(new Map())) volumes.unrefer(Name, id)
  containerIndex.releaseNamesOf(id)
}

/** Returns the id of the quarantined container with this name, short id or id. */
export function findQuarantined({ quarantine, containerIndex }: EngineContext, reference: string): string | undefined {
  return quarantine
    .keys()
    .find((id) => [id, shortId(id)].includes(reference) || containerIndex.idOfName(reference) === id)
}

/** Returns the id of a quarantined container that may be running. Its task and its volumes are unknown. */
export function findUnknownRun(context: EngineContext): string | undefined {
  return context.quarantine.keys().find((id) => {
    // eslint-disable-next-line essaim/no-discarded-errors -- in doubt, it is running
    try {
      return pathExists(bundleDirectory(context, id))
    } catch {
      return true
    }
  })
}

/** @throws conflict `unknown-writer` if a quarantined container may be writing to the same files */
export function refuseSecondWriter(context: EngineContext, { mounts }: Container): void {
  const mount = mounts.find(({ kind, rw, anonymous }) => rw && kind !== 'tmpfs' && anonymous !== true)
  const other = mount && findUnknownRun(context)
  if (mount === undefined || other === undefined) return
  throw conflict(
    'unknown-writer',
    `the quarantined container ${shortId(other)} may be writing to ${mount.name ?? mount.source}`,
    {
      hint: `remove it with "docker rm -f ${shortId(other)}"`,
    },
  )
}

export async function removeQuarantined(context: EngineContext, id: string): Promise<void> {
  await removeResources(context, id)
  context.quarantine.delete(id)
  releaseReserved(context, id)
}
