/**
 * Notices that a project's name leads to the stack of another project. The name usually comes from a directory, so two
 * projects can have the same.
 *
 * Only the project that a release has recorded counts. Stacks from git, from a migration or from Docker's client have
 * none, so they are never taken for another project.
 */
import { failedPrecondition } from '../../shared/base/errors.ts'
import { isOtherProject } from '../../shared/releases/projects.ts'
import type { Cli } from '../command.ts'
import { confirmed } from '../confirm.ts'
import { describeProject } from '../stack/checkout.ts'
import type { ProjectSource } from '../stack/source.ts'
import type { ServiceObject } from '../swarm-types.ts'
import { hasComposeFile, loadForStack } from './files.ts'
import { toServiceKey } from './replicas.ts'

interface DeployedStack {
  readonly stack: string
  readonly services: readonly ServiceObject[]
}

/**
 * Asks at a terminal if the stack runs another project than the local one. A script consents with `-p`.
 * @throws failed-precondition `unconfirmed`; the errors of `loadForStack`
 */
export async function confirmOtherProject(
  cli: Cli,
  source: ProjectSource,
  { stack, services }: DeployedStack,
): Promise<void> {
  if (!hasComposeFile(source)) return
  const { file, specs } = await loadForStack(cli, source, stack)
  if (specs.Project === undefined || !isOtherProject(specs.Project, describeProject(file))) return

  const names = services.map(toServiceKey).sort().join(', ')
  cli.stderr.write(`The stack ${stack} seems to belong to another project. Its services are: ${names}\n`)
  if (cli.stdin.isTTY && (await confirmed(cli, 'Interrupt it anyway?'))) return
  const advice = `If you mean this stack, add "-p ${stack}" after "compose"`
  throw failedPrecondition('unconfirmed', `Nothing was changed. ${advice}`)
}
