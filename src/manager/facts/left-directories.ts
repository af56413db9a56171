/**
 * Remembers on which node a removed service had its host directories. After `stack rm` and a new deployment, the
 * service could otherwise start on another node, in an empty directory of the same name. Pure.
 */
import { isDeepStrictEqual } from 'node:util'
import { DataPlace, type Service } from '../../../proto/gen/objects.ts'
import type { ReadView, WriteView } from '../store/contract.ts'

/** A node forgets the oldest directories beyond this count. */
const MAX_LEFT_DIRECTORIES = 64
/** Several replicas are spread over the nodes again, so only the first slot is recorded. */
const FIRST_SLOT = 1

const nameOf = ({ spec }: Service): string => spec?.annotations?.name ?? ''

/**
 * Records the directories of a service that is being removed. They replace the directories of an earlier service with
 * the same name.
 */
export function recordLeftDirectories(view: WriteView, service: Service): void {
  const serviceName = nameOf(service)
  const places = (service.data?.places ?? []).filter(({ kind, slot }) => kind === '' && slot === FIRST_SLOT)
  if (places.length === 0) return
  for (const node of [...view.list('node')]) {
    const earlier = node.left?.directories ?? []
    const ofOthers = earlier.filter((directory) => directory.serviceName !== serviceName)
    const own = places.filter(({ nodeId }) => nodeId === node.id).map(({ source }) => ({ serviceName, source }))
    const directories = [...ofOthers, ...own].slice(-MAX_LEFT_DIRECTORIES)
    if (!isDeepStrictEqual(directories, earlier)) view.update('node', { ...node, left: { directories } })
  }
}

/** Returns the host directories that a removed service with this one's name has left. */
export function listLeftDirectories(view: ReadView, service: Service): readonly DataPlace[] {
  return [...view.list('node')].flatMap(({ id, left }) =>
    (left?.directories ?? [])
      .filter(({ serviceName }) => serviceName === nameOf(service))
      .map(({ source }) => DataPlace.create({ slot: FIRST_SLOT, nodeId: id, source })),
  )
}
