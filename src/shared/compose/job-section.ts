/**
 * Moves the entries of a file's `jobs` to its `services`, and back. Both sections share their names and most of their
 * keys. So merging, `extends`, `include` and the rules for variables need to know only services. A job is then a
 * service with the key `triggers`, which no file may give to a service.
 */
import type { Path } from './interpolate.ts'
import { tree, type Tree } from './values.ts'

export const hasTriggers = (service: unknown): boolean => 'triggers' in tree(service)

export function withJobsAsServices(file: Tree): Tree {
  const { jobs, ...rest } = file
  if (jobs === undefined) return file
  // A file that overrides a job need not repeat its triggers.
  const marked = Object.entries(tree(jobs)).map(
    ([name, job]) => [name, { ...tree(job), triggers: tree(tree(job)['triggers']) }] as const,
  )
  return { ...rest, services: { ...tree(file['services']), ...Object.fromEntries(marked) } }
}

/** The reverse of `withJobsAsServices`. */
export function withJobsApart(file: Tree): Tree {
  const all = Object.entries(tree(file['services']))
  const { jobs, services = [] } = Object.groupBy(all, ([, each]) => (hasTriggers(each) ? 'jobs' : 'services'))
  if (jobs === undefined) return file
  return { ...file, services: Object.fromEntries(services), jobs: Object.fromEntries(jobs) }
}

/** Returns the path that a value has after `withJobsAsServices`. */
export const toServicePath = (path: Path): Path => (path[0] === 'jobs' ? path.with(0, 'services') : path)

/** The reverse of `toServicePath`. @param written the file with its `jobs` */
export function toWrittenPath(written: Tree, path: Path): Path {
  const [section, name = ''] = path
  const isInJob = section === 'services' && Object.hasOwn(tree(written['jobs']), name)
  return isInJob ? path.with(0, 'jobs') : path
}

/** Returns a name that both sections have. */
export function findSharedName({ services, jobs }: Tree): string | undefined {
  return Object.keys(tree(jobs)).find((name) => Object.hasOwn(tree(services), name))
}
