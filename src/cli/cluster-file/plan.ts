/** Compares a cluster file with the cluster. */
import { EssaimError, failedPrecondition } from '../../shared/base/errors.ts'
import type { Cli } from '../command.ts'
import type { ClusterFile, SectionName } from './schema.ts'
import type { ClusterPlanContext, FileSection, SettingStep } from './section.ts'
import { alerts } from './sections/alerts.ts'
import { api, dashboard } from './sections/api.ts'
import { backups } from './sections/backups.ts'
import { http } from './sections/http.ts'
import { nodes } from './sections/nodes.ts'
import { stacks } from './sections/stacks.ts'
import { swarm } from './sections/swarm.ts'
import { users } from './sections/users.ts'

/**
 * In the order of their steps. `swarm` is first, because only its update checks its values. The dashboard needs the
 * ingress, and users need one of the two ways in. A stack needs its grants before it gets a deployer.
 */
const SECTIONS: { readonly [Name in SectionName]-?: FileSection<Name> } = {
  swarm,
  nodes,
  http,
  api,
  dashboard,
  stacks,
  users,
  backups,
  alerts,
}
const NAMES = Object.keys(SECTIONS) as readonly SectionName[]

export interface ClusterPlan {
  readonly steps: readonly SettingStep[]
  /** What only `--prune` would remove. */
  readonly leftovers: readonly string[]
}

/** An older manager would leave settings out of its replies, and the file would silently lack them. */
async function requireCurrentManagers(cli: Cli): Promise<void> {
  await cli
    .client()
    .call('GET /stack-settings')
    .catch((error: unknown) => {
      if (!(error instanceof EssaimError) || !['not-found', 'not-implemented'].includes(error.class)) throw error
      throw failedPrecondition('outdated-cluster', 'the managers do not know cluster files; upgrade them first')
    })
}

export async function readCluster(cli: Cli): Promise<ClusterFile> {
  await requireCurrentManagers(cli)
  const entries = await Promise.all(NAMES.map(async (name) => [name, await SECTIONS[name].read(cli)] as const))
  return Object.fromEntries(entries)
}

/** @throws the first problem of the file, with its place */
export async function planCluster(cli: Cli, file: ClusterFile, prunes: boolean): Promise<ClusterPlan> {
  await requireCurrentManagers(cli)
  const leftovers: string[] = []
  const context: ClusterPlanContext = { cli, file, prunes, noteLeftover: (subject) => void leftovers.push(subject) }
  const steps: SettingStep[] = []
  for (const name of NAMES) {
    const wanted = file[name]
    const section: FileSection<SectionName> = SECTIONS[name]
    if (wanted !== undefined) steps.push(...(await section.plan(wanted, context)))
  }
  return { steps, leftovers }
}
