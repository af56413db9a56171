/** Tells another checkout of a project from another project. */
import type { ProjectTraits } from '../api-types/releases.ts'

/**
 * Projects in differently named directories count as the same if they share at least this fraction of their marks.
 * Marks stand for a project's services, rules, variables, volumes and top-level files.
 */
const SAME_PROJECT_SHARE = 2 / 3
/**
 * The threshold for directories with the same name, such as `deploy`. In that case, a project with fewer than
 * `MIN_MARKS` marks may change completely.
 */
const SAME_DIRECTORY_SHARE = 1 / 4
const MIN_MARKS = 5

/** Returns the mark of a service. It leaves out the tag, which changes with each version. Builds may lack an image. */
export const markService = (name: string, image = ''): string => `service ${name} ${image.replace(/[:@][^/]*$/, '')}`

/**
 * Returns whether the projects have too few marks in common to be the same. The share is relative to the smaller
 * project, because one checkout often has extra files.
 *
 * Unrelated applications share most marks if they use the same database. So in differently named directories, another
 * image under the same service name outweighs all common marks.
 */
export function isOtherProject(running: ProjectTraits, project: ProjectTraits): boolean {
  const common = new Set(running.Marks.map(withoutRegistry)).intersection(new Set(project.Marks.map(withoutRegistry)))
  const count = Math.min(running.Marks.length, project.Marks.length)
  if (running.Folder === project.Folder) return count >= MIN_MARKS && common.size <= count * SAME_DIRECTORY_SHARE
  return common.size < count * SAME_PROJECT_SHARE || replacesImage(running, project)
}

/** A colleague may pull the same image from a mirror. */
const withoutRegistry = (mark: string): string =>
  mark.replace(/^(service \S+ )(?:(?:[^/]*[.:][^/]*|localhost)\/)?(?:library\/)?/, '$1')

function replacesImage(running: ProjectTraits, project: ProjectTraits): boolean {
  const before = mapRepositories(running)
  return [...mapRepositories(project)].some(([name, repository]) => before.has(name) && before.get(name) !== repository)
}

/** Returns the repository of each service's image, by the name of the service. */
function mapRepositories({ Marks }: ProjectTraits): ReadonlyMap<string, string> {
  const repositories = new Map<string, string>()
  for (const mark of Marks) {
    const [kind, name, repository] = withoutRegistry(mark).split(' ')
    if (kind === 'service' && name && repository) repositories.set(name, repository)
  }
  return repositories
}
