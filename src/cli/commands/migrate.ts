/** The command `essaim migrate`. */
import { invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { toPlainLines } from '../../shared/base/safe-text.ts'
import type { CommandSpec } from '../command.ts'
import { parseDuration } from '../values.ts'

const migrate: CommandSpec = {
  name: 'migrate',
  arguments: '[stack...]',
  help: 'Move stacks and Compose projects with their data from Docker to this cluster',
  endsByItself: true,
  options: [
    {
      flags: '--confirm <token>',
      list: true,
      help: 'Accept the differences for which the plan prints this token; --yes does not',
    },
    { flags: '--dry-run', help: 'Only show what would move, and what cannot' },
    {
      flags: '--from <url>',
      list: true,
      help: "A manager of Docker's swarm, or a Compose host (ssh://USER@HOST, unix://PATH); repeat it for other nodes",
    },
    { flags: '--host-folders', help: 'Copy mounted directories of the hosts to the same paths on the new nodes' },
    {
      flags: '--keep <name>',
      list: true,
      help: 'Use what the new cluster has for this volume, directory, secret, config or Traefik service',
    },
    { flags: '--node <old=new>', list: true, help: "Choose the new node for one of Docker's" },
    { flags: '--timeout <duration>', default: '5m', help: 'Timeout for tasks to stop, and to become healthy' },
    { flags: '--undo', help: 'Remove the new services, and start those in Docker again' },
    { flags: '--with-registry-auth', help: 'Give the cluster your logins, so that it pulls private images itself' },
    { flags: '-y, --yes', help: 'Do not ask for confirmation' },
  ],
  async run(cli, names, flags) {
    const list = (name: string): readonly string[] => (flags[name] as string[] | undefined) ?? []
    if (list('from').length === 0)
      throw invalidArgument(
        'migrate-source',
        'name the machine that runs Docker, as in: essaim migrate --dry-run --from ssh://root@old',
      )
    const options = {
      from: list('from'),
      nodePairs: list('node'),
      confirmed: list('confirm'),
      kept: list('keep'),
      copiesDirectories: flags['hostFolders'] === true,
      isDryRun: flags['dryRun'] === true,
      agrees: flags['yes'] === true,
      sendsLogins: flags['withRegistryAuth'] === true,
      timeoutMs: parseDuration('--timeout', String(flags['timeout'])) / 1e6,
    }
    const [{ withSession }, { move }, { undo }] = await Promise.all([
      import('../migrate/session.ts'),
      import('../migrate/move.ts'),
      import('../migrate/undo.ts'),
    ])
    try {
      return await withSession(cli, options, (session) => (flags['undo'] === true ? undo : move)(session, names))
    } catch (error) {
      // Even after an interrupt signal, the user must learn which side runs. The text may quote Docker's machines.
      cli.stderr.write(`${toPlainLines(messageOf(error))}\n`)
      return cli.signal.aborted ? 130 : 1
    }
  },
}

export default [migrate]
