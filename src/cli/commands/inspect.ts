/**
 * The command `essaim inspect`, which finds an object of any kind by its name. It follows docker/cli,
 * cli/command/system/inspect.go.
 */
import { invalidArgument, notFound, hasClass } from '../../shared/base/errors.ts'
import { hasEngineCode } from '../client-errors.ts'
import type { EngineClient } from '../client.ts'
import type { CommandSpec } from '../command.ts'
import { inspectObjects } from '../inspect.ts'

interface Kind {
  readonly path: (reference: string) => string
  /** True for kinds that only exist in a swarm. They are tried only on a manager. */
  readonly swarm?: boolean
  readonly sized?: boolean
  /** True when the engine should fill in default values. */
  readonly defaulted?: boolean
}

const under = (directory: string) => (reference: string) => `/${directory}/${encodeURIComponent(reference)}`

/** Kinds of objects, in the order in which Docker tries them. */
const KINDS: ReadonlyMap<string, Kind> = new Map<string, Kind>([
  ['container', { path: (reference) => `${under('containers')(reference)}/json`, sized: true }],
  ['image', { path: (reference) => `/images/${reference.split('/').map(encodeURIComponent).join('/')}/json` }],
  ['network', { path: under('networks') }],
  ['volume', { path: under('volumes') }],
  ['service', { path: under('services'), swarm: true, defaulted: true }],
  ['task', { path: under('tasks'), swarm: true }],
  ['node', { path: under('nodes'), swarm: true }],
  ['plugin', { path: (reference) => `${under('plugins')(reference)}/json` }],
  ['secret', { path: under('secrets'), swarm: true }],
  ['config', { path: under('configs'), swarm: true }],
])

/** Returns whether an error only means that no object of this kind has the name. The next kind is tried then. */
function isOtherKind(error: unknown): boolean {
  return hasClass(error, 'not-found', 'not-implemented') || hasEngineCode(error, 'not-a-manager', 'manager-not-ready')
}

async function find(client: EngineClient, reference: string, size: boolean): Promise<unknown> {
  let manager: boolean | undefined
  for (const kind of KINDS.values()) {
    if (kind.swarm === true) {
      manager ??= (await client.call('GET /info')).Swarm.ControlAvailable
      if (!manager) continue
    }
    try {
      return await client.json('GET', kind.path(reference), {
        query: { size: size && kind.sized === true, insertDefaults: kind.defaulted },
      })
    } catch (error) {
      if (!isOtherKind(error)) throw error
    }
  }
  throw notFound('object', `Error: No such object: ${reference}`)
}

const inspect: CommandSpec = {
  name: 'inspect',
  arguments: '<name|id...>',
  usage: 'NAME|ID [NAME|ID...]',
  help: 'Return low-level information on Docker objects',
  options: [
    { flags: '-f, --format <string>', help: "Format output using a custom template ('json', 'TEMPLATE')" },
    { flags: '-s, --size', help: 'Display total file sizes if the type is container' },
    { flags: '--type <string>', help: 'Only inspect objects of the given type' },
  ],
  run(cli, args, options) {
    const client = cli.client()
    const type = options['type'] as string | undefined
    const kind = KINDS.get(type ?? '')
    if (type !== undefined && kind === undefined) {
      throw invalidArgument(
        'inspect',
        type === ''
          ? 'type is empty: must be one of "config", "container", "image", "network", "node", "plugin", "secret", "service", "task", "volume"'
          : `unknown type: ${JSON.stringify(type)}: must be one of "config", "container", "image", "network", "node", ` +
              '"plugin", "secret", "service", "task", "volume"',
      )
    }
    const size = options['size'] === true
    const get =
      kind === undefined
        ? (reference: string) => find(client, reference, size)
        : (reference: string) =>
            client.json('GET', kind.path(reference), {
              query: { size: size && kind.sized === true, insertDefaults: kind.defaulted },
            })
    return inspectObjects(cli, args, { get, format: options['format'] as string | undefined })
  },
}

export default [inspect]
