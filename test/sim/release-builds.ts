/**
 * The builds of releases on a simulated cluster. The real coordinator runs beside each leader. Its calls to nodes end
 * in a model: a build takes some seconds, survives the leader, and dies with its node. Images survive everything.
 */
import { hash } from 'node:crypto'
import { Duplex } from 'node:stream'
import type { ImageWork } from '../../proto/gen/builds.ts'
import { ControlService } from '../../proto/gen/control.ts'
import { toBuiltTag } from '../../src/shared/releases/built-images.ts'
import { sleep } from '../../src/shared/base/clock.ts'
import { unavailable } from '../../src/shared/base/errors.ts'
import { untilAborted } from '../../src/shared/base/lifecycle.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import type { BuildEvent, FetchOrder } from '../../src/shared/peer/calls/builds.ts'
import { encodeFrame, MAX_REPLY_BYTES } from '../../src/shared/peer/frames.ts'
import type { ImageParts } from '../../src/stacks/images/parts.ts'
import { ImageCoordinator } from '../../src/stacks/images/coordinator.ts'
import type { Method, SimManager } from './cluster-manager.ts'
import type { ClusterScene } from './cluster-scene.ts'
import type { SimWorker } from './cluster-worker.ts'

/** The placeholder of the one image that a simulated stack builds. */
export const TO_BUILD = 'build.invalid/shop/app'
/** A build with this context fails. */
export const BROKEN = 'broken'

const BUILD_MS = 3_000
const COPY_MS = 200
const LOOK_MS = 100

const toDigest = (context: string): string => `sha256:${hash('sha256', context)}`

export const toBuiltImage = (context: string): string =>
  `${toBuiltTag(TO_BUILD, toDigest(context))}@${toDigest(context)}`

interface Term {
  readonly leader: SimManager
  readonly life: number
  readonly coordinator: ImageCoordinator
}

export class SimBuilds {
  /** The node that has most recently begun a build. */
  builder: SimWorker | undefined
  readonly #cluster: ClusterScene
  /** As `node image`. */
  readonly #images = new Set<string>()
  /** When each build ends, by its node, that node's process and its key. */
  readonly #endsAtMs = new Map<string, number>()
  #term: Term | undefined

  constructor(cluster: ClusterScene) {
    this.#cluster = cluster
    cluster.clock.every(LOOK_MS, () => void this.#follow().catch(() => undefined))
  }

  holdersOf(image: string): readonly string[] {
    return this.#cluster.workers.map(({ nodeId }) => nodeId).filter((id) => this.#images.has(`${id} ${image}`))
  }

  /** Does what `Leading` of src/daemon/wiring/release-images.ts does. */
  async #follow(): Promise<void> {
    const leader = this.#cluster.leader()
    if (leader !== this.#term?.leader || leader?.place.life !== this.#term?.life) {
      void this.#term?.coordinator.resign()
      this.#term = leader && {
        leader,
        life: leader.place.life,
        coordinator: new ImageCoordinator(this.#toParts(leader)),
      }
    }
    const term = this.#term
    if (term === undefined) return
    const open = [...this.#cluster.viewOf(term.leader).list('releaseImages')].filter(({ ended }) => !ended)
    const works = await Promise.all(
      open.map(({ id }) => term.leader.ask(ControlService.getImageWork, { releaseId: id })),
    )
    if (term === this.#term) term.coordinator.follow(works as ImageWork[])
  }

  #toParts(leader: SimManager): ImageParts {
    const { clock, workers } = this.#cluster
    const ask = (method: Method) => (request: unknown, signal: AbortSignal) =>
      untilAborted(leader.ask(method, request), signal)
    const ignore = (): Promise<void> => Promise.resolve()
    const askEach = (
      call: (nodeId: string, signal: AbortSignal) => Promise<unknown>,
      { signal }: { signal: AbortSignal },
    ) =>
      Promise.all(
        workers.map(async ({ nodeId }) => ({ nodeId, reply: await call(nodeId, signal).catch(() => undefined) })),
      )
    const parts = {
      clock,
      logger: silentLogger,
      control: {
        peekBackups: async () => ({ items: [] }),
        nextImageStep: ask(ControlService.nextImageStep),
        recordImageResult: ask(ControlService.recordImageResult),
        issueImageTicket: () => Promise.resolve({ ticket: '' }),
      },
      peers: {
        managers: () => [],
        askEach,
        call: (nodeId: string, name: string, order: FetchOrder) => this.#call(leader, nodeId, name, order),
        stream: (nodeId: string, _name: string, { key }: { key: string }, { signal }: { signal: AbortSignal }) =>
          Promise.resolve(this.#build(leader, this.#reach(leader, nodeId), key, signal)),
      },
      proofs: { require: ignore },
      trees: { bringTo: ignore },
      logs: { append: () => undefined, spread: () => undefined, copy: ignore },
      onNeedsChanged: () => undefined,
    }
    return parts as unknown as ImageParts
  }

  #isReachable({ member }: SimManager, { nodeId, place }: SimWorker): boolean {
    return place.isUp && !this.#cluster.cut.has(`${member.nodeId}>${nodeId}`)
  }

  #reach(leader: SimManager, nodeId: string): SimWorker {
    const worker = this.#cluster.workers.find((each) => each.nodeId === nodeId)
    if (worker !== undefined && this.#isReachable(leader, worker)) return worker
    throw unavailable('node-unreachable', `${nodeId} does not respond`)
  }

  async #call(leader: SimManager, nodeId: string, name: string, { reference, nodeIds }: FetchOrder): Promise<object> {
    this.#reach(leader, nodeId)
    if (name === 'images.find') return this.holdersOf(reference).includes(nodeId) ? { image: {} } : {}
    if (name !== 'images.fetch') return {}
    await sleep(this.#cluster.clock, COPY_MS)
    this.#reach(leader, nodeId)
    const sources = this.#cluster.workers.filter((each) => nodeIds.includes(each.nodeId))
    // A registry has all other images.
    if (reference.startsWith(TO_BUILD) && !sources.some((each) => this.#isReachable(leader, each)))
      throw unavailable('no-such-image', 'no node that has the image responds')
    this.#images.add(`${nodeId} ${reference}`)
    return {}
  }

  /** Starts or joins a build. A killed process resets the connection; a node without power or network is silent. */
  #build(leader: SimManager, worker: SimWorker, key: string, signal: AbortSignal): Duplex {
    const { clock } = this.#cluster
    const { place, nodeId } = worker
    const { life } = place
    const endsAtMs = this.#endsAtMs.get(`${nodeId} ${life} ${key}`) ?? clock.monotonicMs() + BUILD_MS
    this.#endsAtMs.set(`${nodeId} ${life} ${key}`, endsAtMs)
    this.builder = worker
    let context = ''
    const write = (frame: Buffer, _encoding: unknown, done: () => void): void => {
      context = (JSON.parse(frame.subarray(4).toString()) as { reply: { context: string } }).reply.context
      done()
    }
    const socket = new Duplex({ read: () => undefined, write }).on('error', () => undefined)
    const send = (reply: BuildEvent): void => void socket.push(encodeFrame({ reply }, MAX_REPLY_BYTES))
    const timer = clock.every(LOOK_MS, () => {
      if (signal.aborted || (!place.lives(life) && place.hasPower)) socket.destroy()
      if (socket.destroyed) timer.clear()
      else if (this.#isReachable(leader, worker)) send(clock.monotonicMs() < endsAtMs ? {} : this.#end(nodeId, context))
    })
    return socket
  }

  #end(nodeId: string, context: string): BuildEvent {
    if (context === BROKEN) return { failure: { message: 'syntax error', isOfNode: false } }
    this.#images.add(`${nodeId} ${toBuiltImage(context)}`)
    return { built: { digest: toDigest(context), architecture: 'amd64' } }
  }
}
