/** Stopping and starting the services of a stack. */
import type { StoppedService } from './routes/status.ts'

export type * from './routes/stops.ts'

export const STACK_ACTIONS = ['stop', 'start', 'restart'] as const
export type StackAction = (typeof STACK_ACTIONS)[number]

/** Returns one line for each stack that has stopped services, with the command that starts them. */
export function describeStopped(services: readonly StoppedService[]): readonly string[] {
  const stacks = [...new Set(services.map(({ Stack }) => Stack))].sort()
  return stacks.map((stack) => {
    const own = services.filter(({ Stack }) => Stack === stack)
    const names = own.flatMap(({ Name, Replicas }) => Replicas ?? Name)
    const pronoun = names.length === 1 ? 'it' : 'them'
    const line = `Stopped: ${names.sort().join(', ')}. Start ${pronoun} with "essaim stack start ${stack}".`
    const volumes = [...new Set(own.flatMap(({ WaitingFailovers = [] }) => WaitingFailovers))].sort()
    return volumes.length === 0 ? line : `${line} A failover of ${volumes.join(', ')} waits for that start.`
  })
}
