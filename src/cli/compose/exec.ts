/** `essaim compose exec`. */
import { conflict } from '../../shared/base/errors.ts'
import type { CommandSpec } from '../command.ts'
import { execCommand } from '../container/exec.ts'
import { toLines } from '../output/releases.ts'
import { describeUnappliedChanges } from './local-changes.ts'
import { findServices, openProject } from './project.ts'
import { INDEX, listReplicas, selectIndex } from './replicas.ts'

export const exec: CommandSpec = {
  name: 'exec',
  arguments: '<service> <command> [arg...]',
  help: 'Execute a command in a running container, on any node',
  passThrough: true,
  options: [
    { flags: '-d, --detach', help: 'Run the command in the background' },
    { flags: '-e, --env <list>', list: true, help: 'Set environment variables' },
    INDEX,
    { flags: '-i, --interactive', bool: true, default: true, hidden: true, help: 'Attach standard input' },
    { flags: '-T, --no-tty', help: 'Allocate no pseudo-TTY, even at a terminal' },
    { flags: '--no-TTY', hidden: true, help: 'The spelling of --no-tty in Compose 2' },
    { flags: '--privileged', help: 'Give extended privileges to the command' },
    { flags: '-t, --tty', bool: true, hidden: true, help: 'Allocate a pseudo-TTY at a terminal' },
    { flags: '-u, --user <string>', help: 'User name or UID (<name|uid>[:<group|gid>])' },
    { flags: '-w, --workdir <string>', help: 'Working directory inside the container' },
  ],
  async run(cli, [service = '', ...command], options) {
    const { detach, env, index, interactive, privileged, user, workdir } = options
    const project = await openProject(cli, options, 'use')
    const replicas = selectIndex(await listReplicas(cli, findServices(project, [service])), options)
    // The node knows best whether a restarting container runs at this moment.
    const replica =
      replicas.find(({ state }) => state === 'running') ?? replicas.find(({ state }) => state === 'restarting')
    if (replica === undefined) {
      const which = typeof index === 'string' ? ` container #${index}` : ''
      throw conflict('service-not-running', `service "${service}" is not running${which}`)
    }
    // A pseudo-TTY would corrupt a dump that is piped in or out.
    const isAtTerminal = cli.stdin.isTTY && cli.stdout.isTTY
    const tty = isAtTerminal && options['tty'] === true && options['TTY'] === true
    const execOptions = { detach, env, interactive, privileged, tty, user, workdir }
    // The command need not wait for the comparison, and the warning must not scroll away with its output.
    const [status, warnings] = await Promise.all([
      execCommand.run(cli, [replica.task.ID, ...command], execOptions),
      describeUnappliedChanges(cli, project, [service], { remindsOfCopies: false }),
    ])
    cli.stderr.write(toLines(warnings))
    return status
  },
}
