/** What `essaim compose up` does after its release: it waits for the services, or shows their logs. */
import { setTimeout as delay } from 'node:timers/promises'
import { conflict, hasClass } from '../../shared/base/errors.ts'
import type { Cli, OptionValues } from '../command.ts'
import { printLogs } from './logs.ts'
import type { OpenedProject } from './project.ts'
import { isJob, listReplicas, toServiceKey } from './replicas.ts'

const STATE_POLL_MS = 200
/** It is also the time that the last lines of a container get to arrive. */
const EXIT_POLL_MS = 2_000

/**
 * Waits until the project's `services` are healthy. A release has verified only those that it has changed.
 *
 * @param seconds 0 for no limit
 * @throws conflict `action-incomplete`
 */
export async function awaitReady(cli: Cli, { stack, services }: OpenedProject, seconds: number): Promise<void> {
  const deadlineMs = seconds === 0 ? Infinity : cli.now() + seconds * 1_000
  const names = services.filter((service) => !isJob(service)).map(({ Spec }) => Spec.Name)
  for (;;) {
    const { Services } = await cli.client().call('GET /stacks/{name}/state', { params: { name: stack } })
    const awaited = Services.filter(({ Name, State }) => names.includes(Name) && State !== 'ready')
    if (awaited.length === 0) return
    const hasFailed = awaited.some(({ State, Obstacle }) => State === 'stopped' || Obstacle !== undefined)
    if (hasFailed || cli.now() > deadlineMs) {
      const lines = awaited.map(({ Name, State, Obstacle = `it is ${State}` }) => `${Name} is not ready: ${Obstacle}`)
      throw conflict('action-incomplete', lines.join('\n'))
    }
    await delay(STATE_POLL_MS, undefined, { signal: cli.signal })
  }
}

/**
 * Shows the logs of the project's `services` until all of their containers have exited. It only reads, so nothing that
 * happens to this command affects them.
 *
 * @param options flags of `logs`
 * @throws the reason of `cli.signal`; the errors of `printLogs`
 */
export async function attach(cli: Cli, project: OpenedProject, options: OptionValues): Promise<number> {
  const names = project.services.map(toServiceKey)
  if (names.length === 0) return 0
  if (await haveExited(cli, project)) return printLogs(cli, project, names, options)

  cli.stderr.write(`Attaching to ${names.join(', ')}. Ctrl-C ends only this command.\n`)
  const end = new AbortController()
  const attached = { ...cli, signal: AbortSignal.any([cli.signal, end.signal]) }
  try {
    const logs = printLogs(attached, project, names, { ...options, follow: true })
    const status = await Promise.race([logs, awaitExits(attached, project).then(() => 0)])
    cli.signal.throwIfAborted()
    return status
  } finally {
    end.abort()
    if (cli.signal.aborted) cli.stderr.write(`\n${project.stack} keeps running; "essaim compose stop" stops it.\n`)
  }
}

async function haveExited(cli: Cli, { services }: OpenedProject): Promise<boolean> {
  const replicas = await listReplicas(cli, services)
  return replicas.every(({ state }) => state === 'exited')
}

/** Looks twice, because a container also exits for a restart. A manager that does not respond ends nothing. */
async function awaitExits(cli: Cli, project: OpenedProject): Promise<void> {
  let confirmations = 0
  while (confirmations < 2) {
    await delay(EXIT_POLL_MS, undefined, { signal: cli.signal })
    const areGone = await haveExited(cli, project).catch((error: unknown) => hasClass(error, 'not-found'))
    confirmations = areGone ? confirmations + 1 : 0
  }
}
