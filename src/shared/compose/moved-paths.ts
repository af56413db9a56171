/** Rewrites the relative paths of a file that another one includes or extends, so that they keep their meaning. */
import { resolvePath } from '../base/clean-path.ts'
import { isAbsolute, isRemote, relative, startsInHome } from './files.ts'
import { buildOf, parsePairs } from './merge.ts'
import { isRecord } from './shapes.ts'
import { tree, type Tree } from './values.ts'

/** The directories in which relative paths start, before and after. */
interface Move {
  readonly from: string
  readonly to: string
}

/** A relative path stays relative, because that makes it a path of the project, and not one of the nodes. */
const moved = ({ from, to }: Move, path: string): string =>
  isAbsolute(path) || startsInHome(path) ? path : relative(to, resolvePath(from, path))

/**
 * The default context of an included service is the directory of its file. This does not apply to an extended service.
 */
const withContext = (service: Tree): Tree =>
  isRecord(service['build']) ? { ...service, build: { context: '.', ...service['build'] } } : service

export function treeFrom(move: Move, whole: Tree): Tree {
  const each = (kind: string, change: (value: Tree) => Tree): Tree =>
    kind in whole
      ? {
          [kind]: Object.fromEntries(
            Object.entries(tree(whole[kind])).map(([name, value]) => [name, isRecord(value) ? change(value) : value]),
          ),
        }
      : {}
  const payload = (value: Tree): Tree =>
    typeof value['file'] === 'string' ? { ...value, file: moved(move, value['file']) } : value
  return {
    ...whole,
    ...each('services', (service) => serviceFrom(move, withContext(service))),
    ...each('secrets', payload),
    ...each('configs', payload),
  }
}

export function serviceFrom(move: Move, service: Tree): Tree {
  const { volumes, build, pre_start: steps } = service
  const fileFrom = (entry: unknown): unknown =>
    isRecord(entry) ? { ...entry, path: moved(move, String(entry['path'])) } : moved(move, String(entry))
  const files = (key: string): Tree => (service[key] ? { [key]: [service[key]].flat().map(fileFrom) } : {})
  return {
    ...service,
    ...(Array.isArray(volumes) && { volumes: volumes.map((entry: unknown) => volumeFrom(move, entry)) }),
    ...(Boolean(build) && { build: buildFrom(move, buildOf(build)) }),
    ...(Array.isArray(steps) && { pre_start: steps.map((step) => serviceFrom(move, tree(step))) }),
    ...files('env_file'),
    ...files('label_file'),
  }
}

function buildFrom(move: Move, build: Tree): Tree {
  const contextFrom = (context: unknown): unknown =>
    typeof context !== 'string' || isRemote(context) || context.startsWith('service:') ? context : moved(move, context)
  const named = Object.entries(parsePairs(build['additional_contexts'])).map(
    ([name, each]) => [name, contextFrom(each)] as const,
  )
  return {
    ...build,
    ...('context' in build && { context: contextFrom(build['context']) }),
    ...(named.length > 0 && { additional_contexts: Object.fromEntries(named) }),
  }
}

/** Moves the source of a bind mount, in the short form `./data:/data` or the long form. */
function volumeFrom(move: Move, entry: unknown): unknown {
  if (!isRecord(entry)) return String(entry).replace(/^\.[^:]*(?=:)/, (source) => moved(move, source))
  const { type, source } = entry
  return type === 'bind' && typeof source === 'string' ? { ...entry, source: moved(move, source) } : entry
}
