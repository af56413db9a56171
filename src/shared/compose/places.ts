/** Finds the file and line of a place in the merged project, such as `services.web.volumes[1]`. */
import { EssaimError, invalidArgument } from '../base/errors.ts'
import type { ComposeDocument } from './document.ts'
import type { Path } from './interpolate.ts'
import { targetOf, type Tree } from './merge.ts'
import { withoutDots } from './names.ts'
import { isRecord } from './shapes.ts'

/** A file that has contributed to the project. */
export interface Origin {
  readonly document: ComposeDocument
  /** Whether the user has named it, or it was found by its name. */
  readonly isNamed?: boolean
  /** Set if it only gave its service `name` to the service `heir`, by `extends`. */
  readonly extended?: { readonly name: string; readonly heir: string }
}

/** Returns each document once. One that many services extend is the origin of each. */
export const listDocuments = (origins: readonly Origin[]): readonly ComposeDocument[] => [
  ...new Set(origins.map(({ document }) => document)),
]

interface Project {
  readonly tree: Tree
  readonly origins: readonly Origin[]
}

/** Returns `file:line` in the last file that has the place, or else as much of it as any file has. */
export function locate(project: Project, place: string): string {
  const found = findOrigin(project, place)
  return found?.document.where(found.path) ?? ''
}

/** @throws invalid-argument `compose-file` for an error that `read` has made with `errorAt`, with its file and line */
export function withLines<T>(project: Project, read: () => T): T {
  try {
    return read()
  } catch (error) {
    if (!(error instanceof EssaimError) || typeof error.facts['place'] !== 'string') throw error
    throw invalidArgument('compose-file', `${locate(project, error.facts['place'])}: ${error.message}`, {
      cause: error,
    })
  }
}

/** Returns the file at which `locate` points, and a function that reads the place in any version of that file. */
export function findWritten(project: Project, place: string) {
  const { document, steps = [] } = findOrigin(project, place) ?? {}
  const readFrom = (tree: Tree): unknown =>
    findIn(tree, steps).reduce<unknown>((value, key) => (value as Tree)[key], tree)
  return { document, readFrom }
}

function findOrigin(project: Project, place: string) {
  const inProject = follow(project.tree, place)
  let best: { document: ComposeDocument; steps: readonly Step[]; path: Path } | undefined
  for (const { document, extended } of project.origins) {
    if (extended && (inProject[0]?.key !== 'services' || inProject[1]?.key !== withoutDots(extended.heir))) continue
    const steps = extended ? inProject.with(1, { key: extended.name, value: undefined }) : inProject
    const path = findIn(document.tree, steps)
    if (path.length >= (best?.path.length ?? 0)) best = { document, steps, path }
  }
  return best
}

interface Step {
  readonly key: string | number
  readonly value: unknown
}

/** Splits a place into keys, as far as it exists. Names can contain dots, so the tree decides where a key ends. */
function follow(value: unknown, place: string): readonly Step[] {
  const keys = Array.isArray(value) ? [...value.keys()] : isRecord(value) ? Object.keys(value) : []
  const written = (key: string | number): string => (typeof key === 'number' ? `[${key}]` : key)
  const [key] = keys
    .filter((each) => place.startsWith(written(each)) && /^($|[.[])/.test(place.slice(written(each).length)))
    .sort((a, b) => written(b).length - written(a).length)
  if (key === undefined) return []
  const inner = (value as Tree)[key]
  return [{ key, value: inner }, ...follow(inner, place.slice(written(key).length).replace(/^\./, ''))]
}

/** An item of a list has another position in each file, so it is found by its content. */
function findIn(value: unknown, [step, ...rest]: readonly Step[]): Path {
  if (step === undefined) return []
  if (Array.isArray(value)) {
    const index = value.findLastIndex((item) => targetOf(item) === targetOf(step.value))
    return index < 0 ? [] : [index, ...findIn(value[index], rest)]
  }
  if (!isRecord(value)) return []
  const key = Object.hasOwn(value, step.key)
    ? step.key
    : Object.keys(value).find((each) => withoutDots(each) === step.key)
  return key === undefined ? [] : [key, ...findIn(value[key], rest)]
}
