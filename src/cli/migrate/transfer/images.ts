/** Gives each new service the very image that its old tasks run: from its registry if possible, and else as a copy. */
import type { ImageInspect } from '../../../shared/api-types/images.ts'
import { failedPrecondition } from '../../../shared/base/errors.ts'
import { familiar, repositoryOf, tagIn } from '../../../shared/syntax/image-reference.ts'
import type { EngineClient } from '../../client.ts'
import { allEnded, finish, isLive, listTasks, unlessMissing, waitFor, type Waiting } from '../calls.ts'
import { createHelperService } from './helpers.ts'
import { containerOf, type NewService, type OldService } from '../model.ts'
import { findContainerImage, findImage } from '../docker/container-image.ts'
import type { DockerSource } from '../docker/source.ts'

export type ImageChoice =
  /** `reference` has the digest, if Docker knows it. */
  | { readonly kind: 'registry'; readonly reference: string }
  | {
      readonly kind: 'copy'
      readonly reference: string
      readonly node: string
      readonly id: string
      readonly bytes: number
    }
  | { readonly kind: 'missing'; readonly reference: string }

export interface ImageAccess {
  readonly source: DockerSource
  readonly target: EngineClient
  /** Returns the headers with the login for an image. */
  readonly loginOf: (image: string) => Readonly<Record<string, string>>
}

const REGISTRY_TIMEOUT_MS = 20_000
const PULL_TIMEOUT_MS = 3_600_000
/** A task with this command fails as soon as its node has the image. */
const NO_PROGRAM = '/essaim-migration-runs-nothing'

export async function chooseImage(access: ImageAccess, { spec, tasks }: OldService): Promise<ImageChoice> {
  const { source } = access
  const written = containerOf(spec).Image ?? ''
  // Compose names an image by its id once its tag has gone to another.
  const name = /^sha256:/.test(written) ? `${spec.Name?.toLowerCase()}:latest` : tagIn(written)
  const { node = source.firstId, container } = tasks[0] ?? {}
  const engine = source.find(node)
  const local = engine && (await (container ? findContainerImage(engine, container) : findImage(engine, written)))
  const pulled = local?.RepoDigests.find((each) => repositoryOf(familiar(each)) === repositoryOf(name))
  const pinned = written.includes('@') ? written : pulled?.replace(/.*@/, () => `${name}@`)
  const reference = pinned ?? name
  // A tag in the registry may stand for another version than Docker's.
  const isExact = pinned !== undefined || local === undefined
  if (isExact && (await isInRegistry(access, reference))) return { kind: 'registry', reference }
  if (local === undefined) return { kind: 'missing', reference }
  return { kind: 'copy', reference: name, node, id: local.Id, bytes: local.Size }
}

function isInRegistry({ target, loginOf }: ImageAccess, reference: string): Promise<boolean> {
  const options = { headers: loginOf(reference), signal: AbortSignal.timeout(REGISTRY_TIMEOUT_MS) }
  return target.json('GET', `/distribution/${reference}/json`, options).then(
    () => true,
    () => false,
  )
}

/** Loads the image on the manager, from which the other nodes fetch it. Returns its name with the digest. */
export async function copyImage(
  { source, target }: ImageAccess,
  image: ImageChoice,
  signal: AbortSignal,
): Promise<string> {
  const { reference } = image
  if (image.kind !== 'copy') return reference
  const inspect = (name: string): Promise<ImageInspect> => target.json('GET', `/images/${name}/json`)
  let loaded = image.id
  if ((await inspect(loaded).catch(unlessMissing)) === undefined) {
    const stream = await source.engine(image.node).raw('GET', `/images/${image.id}/get`, { signal })
    const report = await finish(target.messages('POST', '/images/load', { stream, query: { quiet: true }, signal }))
    // With containerd's store, Docker has other ids.
    loaded = /^Loaded image.*: (\S+)/m.exec(report)?.[1] ?? loaded
  }
  const repo = repositoryOf(reference)
  await target.json('POST', `/images/${loaded}/tag`, { query: { repo, tag: reference.slice(repo.length + 1) } })
  const { Descriptor } = await inspect(reference)
  return Descriptor ? `${reference}@${Descriptor.digest}` : reference
}

/**
 * Makes the nodes fetch the images, so that this is not part of the pause.
 * @throws failed-precondition `migrate-image`
 */
export async function spreadImages(
  { target, loginOf }: ImageAccess,
  services: readonly NewService[],
  waiting: Waiting,
): Promise<void> {
  const tasks = services
    .filter(({ running }) => running > 0)
    .map(({ spec, nodes }) => ({
      ContainerSpec: { Image: containerOf(spec).Image ?? '', Command: [NO_PROGRAM] },
      Placement: {
        Constraints: nodes.length === 1 ? [`node.id == ${nodes.join()}`] : spec.TaskTemplate?.Placement?.Constraints,
      },
    }))
  const unique = [...new Map(tasks.map((task) => [JSON.stringify(task), task])).values()]
  const ids = await allEnded(unique.map((task) => createHelperService(target, task, loginOf(task.ContainerSpec.Image))))
  await waitFor({ ...waiting, timeoutMs: PULL_TIMEOUT_MS }, async () => {
    const found = await listTasks(target, ids)
    const failed = found.find(
      (task) => task.Status.State === 'rejected' && task.Status.Err?.includes(NO_PROGRAM) !== true,
    )
    if (failed)
      throw failedPrecondition(
        'migrate-image',
        `a node cannot get ${failed.Spec.ContainerSpec?.Image}: ${failed.Status.Err}`,
      )
    const isFetching = found.some((task) => isLive(task) && task.DesiredState === 'running')
    return isFetching || ids.some((id) => !found.some(({ ServiceID }) => ServiceID === id))
      ? 'the nodes fetch images'
      : undefined
  })
}
