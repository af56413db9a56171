/** Finds the files that containers have written outside their volumes. These do not move. */
import { posix } from 'node:path'
import type { FilesystemChange } from '../../../shared/api-types/containers.ts'
import { unlessMissing } from '../calls.ts'
import { containerOf, mountsOf, type OldService, type OldTask } from '../model.ts'
import { DockerSource } from './source.ts'

/** No program expects to find these again. */
const TEMPORARY = /^\/(tmp|run|var\/(tmp|run|cache|lock))\/|\/(__pycache__|\.cache)\/|\/docker-init\/$/
const DELETED = 2
const EXAMPLES = 3

/** Returns a sentence for each service that has such files. */
export async function describeUnmountedFiles(
  source: DockerSource,
  services: readonly OldService[],
): Promise<readonly string[]> {
  const sentences: string[] = []
  for (const service of services) {
    const paths = new Set<string>()
    for (const task of service.tasks) for (const path of await listWritten(source, service, task)) paths.add(path)
    if (paths.size === 0) continue
    const examples = [...paths].sort().slice(0, EXAMPLES).join(', ')
    const rest = paths.size > EXAMPLES ? ` and ${paths.size - EXAMPLES} more` : ''
    sentences.push(
      `${service.name} has written files outside its volumes, which stay in Docker: ${examples}${rest}; "docker diff" lists them`,
    )
  }
  return sentences
}

async function listWritten(
  source: DockerSource,
  { spec }: OldService,
  { node, container }: OldTask,
): Promise<readonly string[]> {
  if (container === undefined) return []
  const changes = await source
    .engine(node)
    .json<FilesystemChange[] | null>('GET', `/containers/${container.Id}/changes`)
    .catch(unlessMissing)
  if (!changes) return []
  // Docker also lists the mount points, and each directory above a change.
  const { Secrets, Configs } = containerOf(spec)
  const ignored = new Set([
    ...changes.map(({ Path }) => posix.dirname(Path)),
    ...container.Mounts.map(({ Destination }) => Destination),
    ...mountsOf(spec).map(({ Target }) => Target),
    ...[...(Secrets ?? []), ...(Configs ?? [])].map(({ File }) => posix.join('/', File?.Name ?? '')),
  ])
  return changes
    .filter(({ Kind, Path }) => Kind !== DELETED && !ignored.has(Path) && !TEMPORARY.test(`${Path}/`))
    .map(({ Path }) => Path)
}
