/** Asks before `stack revoke` stops tasks, and waits until they have stopped. */
import { setTimeout as delay } from 'node:timers/promises'
import type { Excess, UserSpecJson } from '../../shared/api-types/users.ts'
import { failedPrecondition, unavailable } from '../../shared/base/errors.ts'
import type { Cli } from '../command.ts'
import { confirmed } from '../confirm.ts'
import { toLines } from '../output/releases.ts'
import { announceWait } from '../waiting.ts'

const POLL_MS = 500

/** A stack's account with its new grants. */
interface NewGrants {
  readonly params: { readonly id: string }
  readonly body: UserSpecJson
}

/** Lists what exceeds the new grants and has not stopped. */
export function listExcess(cli: Cli, grants: NewGrants): Promise<readonly Excess[]> {
  return cli.client().call('POST /users/{id}/plan', grants)
}

export function describeExcess({ Kind, Service, RemovesContainers }: Excess): string {
  const loss =
    RemovesContainers && Kind !== 'run' ? '. Files outside named volumes and host directories will be lost' : ''
  const effects = {
    service: `The service ${Service} will be stopped${loss}`,
    task: `A task of ${Service} will be replaced${loss}`,
    run: `A one-off command in ${Service} will be ended`,
  }
  return effects[Kind]
}

function describe(excess: Excess): readonly string[] {
  return [`${describeExcess(excess)}:`, ...excess.Tasks.map((name) => `  ${name}`), `  (${excess.Reason})`]
}

/** Names what will be stopped, and asks unless the user has agreed. @throws failed-precondition `unconfirmed` */
export async function confirmStops(cli: Cli, excess: readonly Excess[], hasAgreed: boolean): Promise<void> {
  cli.stderr.write(toLines(['These tasks exceed the new grants.', ...excess.flatMap(describe)]))
  if (hasAgreed || (cli.stdin.isTTY && (await confirmed(cli, 'Revoke the grants, and stop these tasks?')))) return
  throw failedPrecondition('unconfirmed', 'Nothing was revoked. To agree without a terminal, add --yes')
}

/** @throws unavailable `node-down` if a task cannot be reached */
export async function untilStopped(cli: Cli, grants: NewGrants): Promise<void> {
  const follow = async (): Promise<readonly Excess[]> => {
    for (;;) {
      const remaining = await listExcess(cli, grants)
      if (remaining.every(({ IsUnreachable }) => IsUnreachable)) return remaining
      await delay(POLL_MS, undefined, { signal: cli.signal })
    }
  }
  const unreachable = await announceWait(cli.stderr, 'Waiting for the tasks to stop', follow())
  if (unreachable.length === 0) return
  const names = [...new Set(unreachable.map(({ Service }) => Service))].join(', ')
  const message = `the grants are revoked, but tasks of ${names} may still run on a node that is down. They stop when it returns`
  throw unavailable('node-down', message)
}
