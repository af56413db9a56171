/** The commands `essaim compose …`: Docker Compose's command line, as a thin layer over `essaim stack`. */
import type { CommandSpec, GroupSpec } from '../command.ts'
import { PROJECT_FLAGS } from '../compose/project.ts'
import { UNSUPPORTED, withCommonAdvice } from '../compose/unsupported.ts'
import { parseFlags } from '../flags/index.ts'

const LOADERS = new Map<string, () => Promise<CommandSpec>>([
  ['build', async () => (await import('../compose/build.ts')).build],
  ['config', async () => (await import('../compose/config.ts')).config],
  ['cp', async () => (await import('../compose/cp.ts')).cp],
  ['down', async () => (await import('../compose/down.ts')).down],
  ['exec', async () => (await import('../compose/exec.ts')).exec],
  ['kill', async () => (await import('../compose/stops.ts')).kill],
  ['logs', async () => (await import('../compose/logs.ts')).logs],
  ['ps', async () => (await import('../compose/ps.ts')).ps],
  ['pull', async () => (await import('../compose/pull.ts')).pull],
  ['restart', async () => (await import('../compose/stops.ts')).restart],
  ['run', async () => (await import('../compose/run.ts')).run],
  ['start', async () => (await import('../compose/stops.ts')).start],
  ['stop', async () => (await import('../compose/stops.ts')).stop],
  ['up', async () => (await import('../compose/up.ts')).up],
  ['version', async () => (await import('../compose/version.ts')).version],
])

/** If the words name a command, the group has only that one. Loading all would take longer than `ps` itself. */
export default async function loadCompose([, ...words]: readonly string[]): Promise<readonly GroupSpec[]> {
  const parsed = parseFlags(PROJECT_FLAGS, words, false)
  const named = parsed.is === 'parsed' ? LOADERS.get(parsed.args[0] ?? '') : undefined
  const commands = await Promise.all((named ? [named] : [...LOADERS.values()]).map((load) => load()))
  return [
    {
      name: 'compose',
      help: "Manage a project's stack with the commands of Docker Compose",
      options: PROJECT_FLAGS,
      commands: commands.map(withCommonAdvice),
      unsupported: UNSUPPORTED,
    },
  ]
}
