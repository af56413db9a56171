/** Asks before a service runs again that has finished, and that was deployed to run only once. */
import type { Cli } from '../command.ts'
import { confirmed } from '../confirm.ts'

/**
 * Returns the services that may run again. Only a terminal is asked.
 * @param named the services that the command names, which need no question
 */
export async function chooseRepeated(
  cli: Cli,
  services: readonly string[],
  named: readonly string[] = [],
): Promise<readonly string[]> {
  const { chosen = [], open = [] } = Object.groupBy(services, (service) =>
    named.includes(service) ? 'chosen' : 'open',
  )
  if (open.length === 0 || !cli.stdin.isTTY) return chosen
  const question = [
    `These services have finished, and were deployed to run only once: ${open.join(', ')}.`,
    'Compose repeats such services with every "up", "start" and "restart". Run them again, now and from now on?',
  ]
  return (await confirmed(cli, question.join('\n'))) ? services : chosen
}
