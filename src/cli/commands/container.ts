/**
 * The commands `essaim container …`, and their short forms. Each module is loaded only when one of its commands is
 * used.
 */
import type { CommandSpec, GroupSpec } from '../command.ts'

type Module = () => Promise<readonly CommandSpec[]>

const list: Module = async () => [(await import('../container/list.ts')).ps]
const copy: Module = async () => [(await import('../container/copy.ts')).cp]
const exec: Module = async () => [(await import('../container/exec.ts')).execCommand]
const logs: Module = async () => [(await import('../container/logs.ts')).logs]
const stats: Module = async () => [(await import('../container/stats.ts')).stats]
const running: Module = async () => {
  const { attach, create, run } = await import('../container/commands.ts')
  return [attach, create, run]
}
const details: Module = async () => {
  const { commit, diff, exportCommand, inspect, port, top } = await import('../container/details.ts')
  return [commit, diff, exportCommand, inspect, port, top]
}
const lifecycle: Module = async () => {
  const { kill, pause, prune, rename, restart, rm, start, stop, unpause, update, wait } =
    await import('../container/lifecycle.ts')
  return [kill, pause, prune, rename, restart, rm, start, stop, unpause, update, wait]
}

/** Maps each name of each command in the group to its module. */
const MODULES: Readonly<Record<string, Module>> = {
  ...named(list, 'ls', 'list', 'ps'),
  ...named(copy, 'cp'),
  ...named(exec, 'exec'),
  ...named(logs, 'logs'),
  ...named(stats, 'stats'),
  ...named(running, 'attach', 'create', 'run'),
  ...named(details, 'commit', 'diff', 'export', 'inspect', 'port', 'top'),
  ...named(
    lifecycle,
    'kill',
    'pause',
    'prune',
    'rename',
    'restart',
    'rm',
    'remove',
    'start',
    'stop',
    'unpause',
    'update',
    'wait',
  ),
}

function named(module: Module, ...names: readonly string[]): Readonly<Record<string, Module>> {
  return Object.fromEntries(names.map((name) => [name, module]))
}

/** Commands that exist only in the group. Outside the group, `ls` is called `ps`. */
const GROUPED_ONLY = new Set(['inspect', 'prune'])

const short = (spec: CommandSpec): CommandSpec => ({
  ...spec,
  name: spec.name === 'ls' ? 'ps' : spec.name,
  aliases: [],
})

const extendTop = async (spec: CommandSpec): Promise<CommandSpec> =>
  spec.name === 'top' ? (await import('../system/top.ts')).withClusterTop(spec) : spec

/**
 * Returns the commands that `ps` or `container ls` needs. Returns all commands of the group when the words name none.
 */
export default async function containerSpecs(words: readonly string[]): Promise<readonly (CommandSpec | GroupSpec)[]> {
  const name = words[0] === 'container' ? words[1] : words[0]
  const module = name === undefined ? undefined : MODULES[name]
  const modules = module === undefined ? [...new Set(Object.values(MODULES))] : [module]
  const specs = (await Promise.all(modules.map((load) => load()))).flat()
  const group: GroupSpec = {
    name: 'container',
    help: 'Manage containers',
    commands: [...specs].sort((a, b) => (a.name < b.name ? -1 : 1)),
  }
  const shorts = specs.filter((spec) => !GROUPED_ONLY.has(spec.name)).map(short)
  return [group, ...(await Promise.all(shorts.map(extendTop)))]
}
