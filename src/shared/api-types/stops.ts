/** Stopping and starting the services of a stack. */
import type { StoppedService } from './routes/status.ts'

export type * from './routes/stops.ts'

export const STACK_ACTIONS = ['stop', 'start', 'restart'] as const
export type StackAction = (typeof STACK_ACTIONS)[number]

/** Returns one line for each stack that has stopped services, with the way to start them. */
export function describeStopped(services: readonly StoppedService[]): readonly string[] {
  const stacks = [...new Set(services.map(({ Stack }) => Stack))].sort()
  return stacks.map((stack) => {
    const own = services.filter(({ Stack }) => Stack === stack)
    const names = own.flatMap(({ Name, Replicas }) => Replicas ?? Name)
    const pronoun = names.length === 1 ? 'it' : 'them'
    const advice = explainRefusedStart(stack, own) ?? `Start ${pronoun} with "essaim stack start ${stack}".`
    const line = `Stopped: ${names.sort().join(', ')}. ${advice}`
    const volumes = [...new Set(own.flatMap(({ WaitingFailovers = [] }) => WaitingFailovers))].sort()
    return volumes.length === 0 ? line : `${line} A failover of ${volumes.join(', ')} waits for that start.`
  })
}

/** One service that may not start makes `stack start` refuse the whole stack. */
function explainRefusedStart(stack: string, services: readonly StoppedService[]): string | undefined {
  const ungranted = services.find(({ LacksGrant }) => LacksGrant === true)
  if (ungranted !== undefined) {
    const advice = `deploy it without that access, or have an admin allow it with "essaim stack grant ${stack}"`
    return `${ungranted.Name} exceeds the grants of its stack. Before it can start, ${advice}.`
  }
  const outdated = services.find(({ HasMissedRelease }) => HasMissedRelease === true)
  if (outdated === undefined) return undefined
  const advice = `deploy again, or run "essaim stack rollback ${stack}" if its version still fits the data`
  return `${outdated.Name} has missed a release that may have migrated its data. To start it, ${advice}.`
}
