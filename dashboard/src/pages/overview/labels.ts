/** Decides what the cells of the map say, so that a reader can tell services apart. */
import type { Service } from '../../../../src/shared/api-types/swarm.ts'
import { serviceNameOf, serviceStackOf } from '../../ui/describe.ts'

/** The characters that fit on a line of a cell. */
const LINE_LENGTH = 7

/** Returns the lines for each service, by its id: its name, below that of its stack if other services have it too. */
export function toLabels(services: readonly Service[]): ReadonlyMap<string, readonly string[]> {
  const names = shortenAll(services.map(toNameInStack))
  const stacks = shortenAll(services.map(serviceStackOf))
  const labels = new Map<string, readonly string[]>()
  for (const [name = '', namesakes] of Map.groupBy(services, (service) => names.get(toNameInStack(service))))
    for (const service of namesakes) {
      const stack = namesakes.length > 1 ? stacks.get(serviceStackOf(service)) : ''
      labels.set(service.ID, stack ? [stack, name] : [name])
    }
  return labels
}

function toNameInStack(service: Service): string {
  const name = serviceNameOf(service)
  const prefix = `${serviceStackOf(service)}_`
  return name.startsWith(prefix) ? name.slice(prefix.length) : name
}

/** Maps each name to a form that fits on a line. Of names that begin alike, it shows the part in which they differ. */
function shortenAll(names: readonly string[]): ReadonlyMap<string, string> {
  const cutEnd = (name: string): string => (name.length > LINE_LENGTH ? `${name.slice(0, LINE_LENGTH - 1)}…` : name)
  const shortened = new Map<string, string>()
  for (const [cut, alike] of Map.groupBy(new Set(names), cutEnd)) {
    const sharedLength = measureSharedBeginning(alike)
    for (const name of alike) shortened.set(name, alike.length === 1 ? cut : cutBeginning(name, sharedLength))
  }
  return shortened
}

function measureSharedBeginning([first = '', ...others]: readonly string[]): number {
  let length = 0
  while (length < first.length && others.every((name) => name[length] === first[length])) length += 1
  return length
}

/** Converts `worker-images-large` to `…images`, if it shares `worker-` with another name. */
function cutBeginning(name: string, sharedLength: number): string {
  const room = LINE_LENGTH - 1
  const start = Math.min(sharedLength, name.length - room)
  return `…${name.slice(start, start + room)}`
}
