/**
 * Notices that a project's name leads to the wrong stack. The name usually comes from a directory, so two checkouts of
 * one project can have different names, and two projects can have the same.
 *
 * Only the project that a release has recorded counts. Stacks from git, from a migration or from Docker's client have
 * none, so they are never taken for the local project or for another one.
 */
import { EssaimError, failedPrecondition } from '../../shared/base/errors.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'
import { selectEnabled } from '../../shared/compose/profiles.ts'
import { isOtherProject, isSameProject, SAME_PROJECT_SHARE } from '../../shared/releases/projects.ts'
import type { Cli } from '../command.ts'
import { confirmed } from '../confirm.ts'
import { toTerminalLine } from '../output/terminal-text.ts'
import { describeProject } from '../stack/checkout.ts'
import type { ProjectSource } from '../stack/source.ts'
import type { ServiceObject } from '../swarm-types.ts'
import { hasComposeFile, listServiceKeys, loadForStack } from './files.ts'
import { isJob, listServices, toServiceKey } from './replicas.ts'

interface DeployedStack {
  readonly stack: string
  readonly services: readonly ServiceObject[]
}

/**
 * Refuses a name without a stack if the project runs under another one. A second stack would start with empty data.
 * @throws failed-precondition `other-project-name`
 */
export async function requireNoOtherName(cli: Cli, source: ProjectSource, name: string): Promise<void> {
  const byStack = Map.groupBy(await listServices(cli), ({ Spec }) => stackOf(Spec.Labels))
  const keys = listServiceKeys(source)
  // In this order, a stack comes before its previews.
  for (const stack of [...byStack.keys()].sort()) {
    // Steps of `pre_start` are jobs that the file does not name.
    const services = (byStack.get(stack) ?? []).filter((service) => !isJob(service))
    const inFile = services.filter((service) => keys.includes(toServiceKey(service)))
    if (!isMost(inFile.length, services.length) || !(await runsProject(cli, source, stack))) continue
    const lines = [
      `there is no stack ${name}, but this project already runs as the stack ${stack}.`,
      `To use that stack, add "-p ${stack}" after "compose", or write "name: ${stack}" in the Compose file.`,
      `To create a second stack with its own data, add "-p ${name}".`,
    ]
    throw failedPrecondition('other-project-name', lines.map(toTerminalLine).join('\n'))
  }
}

/** It is not enough that one contains the other, because many projects have the same database. */
async function runsProject(cli: Cli, source: ProjectSource, stack: string): Promise<boolean> {
  try {
    const { file, specs } = await loadForStack(cli, source, stack)
    if (specs.Project === undefined || !isSameProject(specs.Project, describeProject(file))) return false
    const deployed = new Set(specs.Specs.map(({ Name }) => Name))
    const enabled = [...selectEnabled(file.project, file.environment).keys()]
    const enabledAndDeployed = enabled.filter((key) => deployed.has(`${stack}_${key}`))
    return isMost(enabledAndDeployed.length, enabled.length)
  } catch (error) {
    // This user cannot deploy these files to that stack, so it is no alternative.
    if (error instanceof EssaimError && ['invalid-argument', 'permission-denied'].includes(error.class)) return false
    throw error
  }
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

const isMost = (count: number, total: number): boolean => count > 0 && count >= total * SAME_PROJECT_SHARE
