/** Implements the filters of `docker ps` and `docker container prune`. */
import { invalidArgument, unlessNotFound } from '../../shared/base/errors.ts'
import { matchesLabel } from '../../shared/base/label-filter.ts'
import type { Container } from '../container.ts'
import type { Filters } from '../contract.ts'
import type { EngineContext } from '../context.ts'
import { statusOf } from './inspect.ts'
import { parsePort, portBindings } from '../network/ports.ts'

const KNOWN = [
  'ancestor',
  'before',
  'exited',
  'expose',
  'health',
  'id',
  'isolation',
  'is-task',
  'label',
  'label!',
  'name',
  'network',
  'publish',
  'since',
  'status',
  'volume',
]
const STATUSES = ['created', 'running', 'paused', 'restarting', 'removing', 'exited', 'dead']

type Test = (container: Container) => boolean

/** @throws invalid-argument `bad-filter` */
export function containerFilter(context: EngineContext, filters: Filters): Test {
  const tests: Test[] = []
  for (const [key, values] of filters) {
    if (!KNOWN.includes(key)) throw invalidArgument('bad-filter', `invalid filter '${key}'`)
    if (values.length > 0) tests.push(testFor(context, key, values))
  }
  return (container) => tests.every((test) => test(container))
}

function testFor(context: EngineContext, key: string, values: readonly string[]): Test {
  const any =
    (holds: (container: Container, value: string) => boolean): Test =>
    (container) =>
      values.some((value) => holds(container, value))
  switch (key) {
    case 'id':
      return any((container, value) => container.id.startsWith(value) || container.hasIdAlias(value))
    case 'name':
      return any(
        (container, value) =>
          pattern(value).test(container.facts.name) || pattern(value).test(`/${container.facts.name}`),
      )
    case 'label':
      return (container) => values.every((value) => matchesLabel(container.facts.config.Labels, value))
    case 'label!':
      return (container) => !values.some((value) => matchesLabel(container.facts.config.Labels, value))
    case 'status':
      for (const value of values)
        if (!STATUSES.includes(value)) throw invalidArgument('bad-filter', `invalid filter 'status=${value}'`)
      return any((container, value) => statusOf(container) === value)
    case 'exited':
      return any(
        (container, value) => statusOf(container) === 'exited' && container.progress.exitCode === integer(key, value),
      )
    case 'health':
      return any((container, value) => (container.progress.health?.Status ?? 'none') === value)
    case 'is-task':
      return any((container, value) => (container.facts.task !== undefined) === ['1', 'true'].includes(value))
    case 'ancestor': {
      const ids = values.map((value) => imageIdOf(context, value))
      return (container) => ids.includes(container.facts.imageId) || values.includes(container.facts.config.Image)
    }
    case 'network':
      return any((container, value) =>
        Object.keys(container.facts.endpoints).some(
          (name) => name === value || (context.options.plane.network(name)?.id ?? '').startsWith(value),
        ),
      )
    case 'volume':
      return any((container, value) =>
        container.mounts.some((mount) => mount.name === value || mount.destination === value || mount.source === value),
      )
    case 'before':
      return (container) =>
        values.every(
          (value) => BigInt(container.facts.createdNs) < BigInt(context.containerIndex.get(value).facts.createdNs),
        )
    case 'since':
      return (container) =>
        values.every(
          (value) => BigInt(container.facts.createdNs) > BigInt(context.containerIndex.get(value).facts.createdNs),
        )
    case 'publish':
      return any((container, value) =>
        portBindings(container.facts.hostConfig).some((binding) =>
          matchesPort(binding.containerPort, binding.protocol, value),
        ),
      )
    case 'expose':
      return any((container, value) =>
        Object.keys(container.facts.config.ExposedPorts ?? {}).some((text) =>
          matchesPort(parsePort(text).port, parsePort(text).protocol, value),
        ),
      )
    default:
      return () => true
  }
}

function pattern(text: string): RegExp {
  try {
    return new RegExp(text)
  } catch {
    throw invalidArgument('bad-filter', `invalid filter: ${text} is not a regular expression`)
  }
}

function integer(key: string, value: string): number {
  if (!/^-?\d+$/.test(value)) throw invalidArgument('bad-filter', `invalid filter '${key}=${value}'`)
  return Number(value)
}

function matchesPort(port: number, protocol: string, filter: string): boolean {
  const [range = '', filterProtocol = 'tcp'] = filter.split('/')
  const [start, end = start] = range.split('-').map(Number)
  return filterProtocol === protocol && start !== undefined && end !== undefined && port >= start && port <= end
}

function imageIdOf(context: EngineContext, reference: string): string {
  return unlessNotFound(() => context.options.images.resolve(reference).id) ?? ''
}

/** Sorts the containers for `docker ps -n`, newest first. */
export function newestFirst(containers: readonly Container[]): readonly Container[] {
  return [...containers].sort((left, right) => Number(BigInt(right.facts.createdNs) - BigInt(left.facts.createdNs)))
}
