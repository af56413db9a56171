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

/**
 * Returns whether the projects have too few marks in common to be the same. The share is relative to the smaller
 * project, because one checkout often has extra files.
 */
export function isOtherProject(running: ProjectTraits, project: ProjectTraits): boolean {
  const common = new Set(running.Marks).intersection(new Set(project.Marks))
  const count = Math.min(running.Marks.length, project.Marks.length)
  if (running.Folder === project.Folder) return count >= MIN_MARKS && common.size <= count * SAME_DIRECTORY_SHARE
  return common.size < count * SAME_PROJECT_SHARE
}
