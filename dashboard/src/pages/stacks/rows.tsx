/** The stacks and their health, for the overview and the Stacks page. */
import { describeUnfinishedStack } from '../../../../src/shared/api-types/release-texts.ts'
import { isUnfinished, type NewestRelease } from '../../../../src/shared/api-types/releases.ts'
import type { Problem } from '../../../../src/shared/api-types/status.ts'
import type { Service } from '../../../../src/shared/api-types/swarm.ts'
import { useLive } from '../../data/live.ts'
import {
  compareNames,
  describeService,
  serviceNameOf,
  serviceStackOf,
  State,
  type Description,
} from '../../ui/index.ts'

export interface StackRow {
  readonly name: string
  readonly services: readonly Service[]
  readonly newest: NewestRelease | undefined
}

const WORST_FIRST = ['danger', 'warning', 'busy'] as const

export function describeStack(services: readonly Service[], problems?: readonly Problem[]): Description {
  const all = services.map((service) => ({ ...describeService(service, problems), name: serviceNameOf(service) }))
  const [worst] = WORST_FIRST.flatMap((tone) => all.filter((each) => each.tone === tone))
  if (worst) return { tone: worst.tone, text: `${worst.name}: ${worst.text.toLowerCase()}` }
  const isAnyRunning = all.some(({ tone }) => tone === 'ok')
  if (services.some(({ StopStatus }) => StopStatus !== undefined)) {
    const hasTasks = services.some(({ ServiceStatus }) => (ServiceStatus?.RunningTasks ?? 0) > 0)
    return { tone: 'idle', text: hasTasks ? 'Partly stopped' : 'Stopped' }
  }
  return isAnyRunning ? { tone: 'ok', text: 'Running' } : { tone: 'idle', text: 'Nothing runs' }
}

export const useNewestReleases = (): readonly NewestRelease[] =>
  useLive('GET /stacks', { on: ['service'], everyMs: 3_000 }).data ?? []

/** Returns the stacks by name, with those whose first release has created no service yet. */
export function toStackRows(services: readonly Service[], releases: readonly NewestRelease[]): readonly StackRow[] {
  const byStack = Map.groupBy(services, serviceStackOf)
  const names = new Set([...byStack.keys(), ...releases.filter(isUnfinished).map(({ Stack }) => Stack)])
  names.delete('')
  return [...names].sort(compareNames).map((name) => ({
    name,
    services: byStack.get(name) ?? [],
    newest: releases.find(({ Stack }) => Stack === name),
  }))
}

export function describeRow({ services, newest }: StackRow, problems?: readonly Problem[]): Description {
  if (services.length > 0 || newest === undefined) return describeStack(services, problems)
  return { tone: newest.State === 'running' ? 'busy' : 'danger', text: describeUnfinishedStack(newest) }
}

export function StackState(props: { readonly row: StackRow; readonly problems: readonly Problem[] | undefined }) {
  const { tone, text } = describeRow(props.row, props.problems)
  return <State tone={tone}>{text}</State>
}
