/** The calls by which the leader's essaimd works on the images of releases. */
import { createHash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import type * as calls from '../../../../proto/gen/builds.ts'
import type { Empty } from '../../../../proto/gen/control.ts'
import type { ImageTicket } from '../../../../proto/gen/dispatcher.ts'
import type { ImageBuild, ReleaseImages, ServiceSpec } from '../../../../proto/gen/objects.ts'
import { ReleaseOrigin, type BuildSpec, type StoredUser } from '../../../../proto/gen/objects.ts'
import { findDeployer, inStack, imagesIn, mayDeploy } from '../../../shared/access/index.ts'
import { notFound, permissionDenied } from '../../../shared/base/errors.ts'
import type { CallContext, MessageSink } from '../../rpc/contract.ts'
import type { ReadView, Store, WriteView } from '../../store/index.ts'
import { planDelivery } from './delivery.ts'
import { endImages, imagesOfStack } from './images.ts'
import { recordLosses } from './losses.ts'
import { architectureOf, chooseBuildNode, listKeepingManagers, listKeepingWorkers, listRunners } from './nodes.ts'

export interface BuildHandlerParts {
  readonly store: Store
  /** This manager. Only the leader serves the call that needs it. */
  readonly nodeId: string
  issueTicket(nodeId: string, digest: string): string
}

export function createBuildHandlers({ store, nodeId, issueTicket }: BuildHandlerParts) {
  return {
    async watchImageWork(_: Empty, replies: MessageSink<calls.OpenImageWork>, { signal }: CallContext): Promise<void> {
      const { initial, watch } = store.watch(findOpenWork, { kinds: ['releaseImages'] })
      const close = (): void => watch.close()
      signal.addEventListener('abort', close, { once: true })
      try {
        let sent = initial
        await replies.write(sent)
        for await (const _commit of watch.commits) {
          const open = store.view(findOpenWork)
          if (!isDeepStrictEqual(open, sent)) await replies.write((sent = open))
        }
      } finally {
        signal.removeEventListener('abort', close)
        close()
      }
    },

    nextImageStep: (request: calls.ImageStepRequest, { signal }: CallContext): Promise<calls.ImageStep> =>
      store.update((view) => planStep(view, request, nodeId), signal),

    async recordImageResult(result: calls.ImageResult, { signal }: CallContext): Promise<Empty> {
      await store.update((view) => record(view, result), signal)
      return {}
    },

    async getImageWork({ releaseId }: calls.ImageStepRequest): Promise<calls.ImageWork> {
      return store.view((view) => {
        if (view.get('release', releaseId) === undefined)
          throw notFound('no-such-release', `no such release: ${releaseId}`)
        const images = view.get('releaseImages', releaseId)
        return { releaseId, key: images === undefined ? '' : toKey(images) }
      })
    },

    listKeptImages: async (): Promise<calls.KeptImages> => store.view(listKept),

    async recordLostImages({ references }: calls.LostImages, { signal }: CallContext): Promise<Empty> {
      await recordLosses(store, new Set(references), signal)
      return {}
    },

    async issueImageTicket({ nodeId: holder, digest }: calls.ImageTicketRequest): Promise<ImageTicket> {
      return { digest, ticket: issueTicket(holder, digest) }
    },
  }
}

export type BuildHandlers = ReturnType<typeof createBuildHandlers>

const toKey = ({ id, meta }: ReleaseImages): string =>
  createHash('sha256')
    .update(`${id} ${meta?.createdAtMs ?? 0}`)
    .digest('hex')
    .slice(0, 32)

function findOpenWork(view: ReadView): calls.OpenImageWork {
  const open = [...view.list('releaseImages')].filter(({ ended }) => !ended)
  return { works: open.map((images) => ({ releaseId: images.id, key: toKey(images) })) }
}

function findOpen(view: ReadView, { releaseId, key }: { releaseId: string; key: string }): ReleaseImages | undefined {
  const images = view.get('releaseImages', releaseId)
  return images !== undefined && !images.ended && toKey(images) === key ? images : undefined
}

function planStep(view: WriteView, request: calls.ImageStepRequest, leaderId: string): calls.ImageStep {
  const images = findOpen(view, request)
  if (images === undefined) return {}
  const build = images.builds.find(({ image }) => image === '')
  if (build?.spec === undefined) return { step: { $case: 'delivery', value: planDelivery(view, images.id) } }
  const value = assignBuild(view, images, { ...build, spec: build.spec }, { ...request, leaderId })
  return { step: { $case: 'build', value } }
}

function assignBuild(
  view: WriteView,
  images: ReleaseImages,
  build: ImageBuild & { readonly spec: BuildSpec },
  options: { readonly failedNodeIds: readonly string[]; readonly leaderId: string },
): calls.BuildStep {
  const { id, stack } = images
  const { spec, key, name } = build
  const deployer = requireDeployer(view, images)
  const all = imagesOfStack(view, stack)
  const [earlier, others] = [true, false].map((isSame) =>
    all.flatMap(({ builds }) => builds.filter((each) => (each.name === name) === isSame)),
  )
  const service = view.get('releaseContent', id)?.services.find((each) => each.name === build.service)?.spec
  const node = chooseBuildNode(view, {
    ...options,
    spec,
    workersOnly: deployer?.spec?.workersOnly === true,
    service,
    // The stack's other images often share base images and steps with this one.
    cacheNodeIds: [...(earlier ?? []), ...(others ?? [])].flatMap(({ nodeId }) => nodeId || []),
    architecture: earlier?.find(({ image }) => image !== '')?.architecture ?? '',
  })
  if (node.id !== build.nodeId) updateBuild(view, images, key, { nodeId: node.id })
  // Another user's login may have been needed for a base image.
  const own = all.filter((each) => view.get('release', each.id)?.deployerId === (deployer?.id ?? ''))
  const bases = own.toReversed().flatMap(({ builds }) => builds.flatMap((each) => Object.entries(each.bases)))
  const hasBegun = images.builds.some(({ nodeId }) => nodeId !== '')
  const facts = {
    knownBases: Object.fromEntries(bases),
    keeperIds: [...listKeepingManagers(view), ...listKeepingWorkers(view, service)],
    architecture: architectureOf(node),
  }
  return { stack, spec, key, node, deployer, hasBegun, ...facts }
}

/** @throws permission-denied `not-granted` */
function requireDeployer(view: ReadView, { id, stack }: ReleaseImages): StoredUser | undefined {
  const { deployerId = '', user: name = '' } = view.get('release', id) ?? {}
  const user = findDeployer(view, deployerId)
  if (deployerId === '') return undefined
  if (user !== undefined && mayDeploy(user, stack)) return inStack(view, user, stack)
  throw permissionDenied('not-granted', `user ${name} may no longer deploy the stack ${stack}`)
}

function updateBuild(view: WriteView, images: ReleaseImages, key: string, change: Partial<ImageBuild>): void {
  const builds = images.builds.map((build) => (build.key === key ? { ...build, ...change } : build))
  view.update('releaseImages', { ...images, builds })
}

function record(view: WriteView, { result, ...work }: calls.ImageResult): void {
  const images = findOpen(view, work)
  if (images === undefined || result === undefined) return
  if (result.$case === 'error') endImages(view, images.id, result.value)
  else {
    const { key, image, architecture, bases } = result.value
    updateBuild(view, images, key, image === '' ? { bases } : { image, architecture, bases, spec: undefined })
  }
}

function listKept(view: ReadView): calls.KeptImages {
  const pinned = (specs: readonly (ServiceSpec | undefined)[]): readonly string[] =>
    specs.flatMap((spec) => imagesIn(spec?.task)).filter((image) => image.includes('@'))
  const releases = [...view.list('release')].sort((a, b) => b.createdAtMs - a.createdAtMs)
  const references = releases.flatMap(({ id }) => [
    ...pinned(view.get('releaseContent', id)?.services.map(({ spec }) => spec) ?? []),
    ...(view
      .get('releaseImages', id)
      ?.builds.flatMap(({ image, bases }) => [image || [], Object.values(bases)].flat()) ?? []),
  ])
  // The newest release with an image decides.
  const nodesByImage = (some: typeof releases, list: typeof listRunners) =>
    Object.fromEntries(
      some
        .toReversed()
        .flatMap(({ id }) => view.get('releaseContent', id)?.services ?? [])
        .flatMap(({ spec }) => pinned([spec]).map((image) => [image, { ids: list(view, spec) }] as const)),
    )
  const carriedOut = releases.filter(({ origin }) => origin !== ReleaseOrigin.SERVICES)
  const versions = [...view.list('serviceVersions')].flatMap(({ versions: each }) => each.map(({ spec }) => spec))
  const current = [...view.list('service')].flatMap(({ spec, previousSpec }) => [spec, previousSpec])
  return {
    references: [...new Set(references)],
    ofServices: [...new Set(pinned([...current, ...versions]))],
    stacks: [...new Set(releases.map(({ stack }) => stack))],
    workKeys: [...view.list('releaseImages')].map(toKey),
    keeperIds: listKeepingManagers(view),
    workers: nodesByImage(releases, listKeepingWorkers),
    runners: nodesByImage(carriedOut, listRunners),
    building: [...view.list('releaseImages')].flatMap(({ builds }) => builds.flatMap(({ spec }) => spec?.name ?? [])),
  }
}
