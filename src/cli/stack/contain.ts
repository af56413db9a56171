/** The command `essaim stack contain`, which docker does not have. */
import { describeReach, describeUserIds, type StackContainment } from '../../shared/api-types/containment.ts'
import { conflict, invalidArgument } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec } from '../command.ts'
import { renderTable } from '../output/table.ts'
import { showConvergence } from '../service/progress.ts'
import { stackParams } from './options.ts'

export const stackContain: CommandSpec = {
  name: 'contain',
  arguments: '<stack>',
  help: "Give a stack its own user ids, and close the nodes' unpublished ports to it; replaces its tasks (Essaim only)",
  options: [
    { flags: '-d, --detach [bool]', bool: true, help: 'Do not wait for the new tasks' },
    { flags: '--off', help: 'Run the stack as Docker would' },
    { flags: '--show', help: 'Only show the present state' },
  ],
  async run(cli, [stack = ''], { detach, off, show }) {
    const params = stackParams(stack)
    if (show === true && off === true) throw invalidArgument('flag', '--show cannot be combined with --off')
    if (show !== true) {
      const body = { Contained: off !== true }
      const changed = await cli.client().call('POST /stacks/{name}/containment', { params, body })
      if (detach !== true) await awaitReplacement(cli, stack, changed)
    }
    const state = await cli.client().call('GET /stacks/{name}/containment', { params })
    cli.stdout.write(formatState(stack, state))
    const hasWaited = show !== true && detach !== true
    if (hasWaited && state.Services.some(({ Outdated }) => Outdated))
      throw conflict(
        'tasks-not-replaced',
        'some tasks were not replaced, for example because of a rollback; run the command again',
      )
    return 0
  },
}

async function awaitReplacement(cli: Cli, stack: string, { Contained, Services }: StackContainment): Promise<void> {
  try {
    for (const { Name } of Services.filter(({ Outdated }) => Outdated)) {
      cli.stdout.write(`Replacing the tasks of ${Name}\n`)
      await showConvergence(cli, Name, { quiet: true })
    }
  } catch (error) {
    if (Contained) cli.stderr.write(`The setting is stored. To undo it, run "essaim stack contain --off ${stack}".\n`)
    throw error
  }
}

function formatState(stack: string, { Contained, Services }: StackContainment): string {
  const title = `${stack} is ${Contained ? 'contained' : 'not contained'}.`
  if (Services.length === 0) return `${title} It has no services yet.\n`
  const rows = Services.map((service) => [
    service.Name,
    describeUserIds(service, Contained),
    describeReach(service),
    service.Outdated ? 'not replaced yet' : 'current',
  ])
  return `${title}\n\n${renderTable([['SERVICE', 'USER IDS', 'ALSO REACHES', 'TASKS'], ...rows])}`
}
