/** Starts and ends the agent as the node joins and leaves the swarm. */
import { pathToFileURL } from 'node:url'
import { isDeepStrictEqual } from 'node:util'
import type { NodeTlsInfo } from '../../../proto/gen/objects.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { hasCode } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import { fromServiceError } from '../../manager/rpc/index.ts'
import type {
  CreateWorkerFeature,
  ExecutorContext,
  Executor,
  NodeWorker,
  WorkerComponents,
} from '../../worker/index.ts'
import { createWorker } from '../../worker/index.ts'
import type { PeerLayer } from '../../shared/peer/index.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import { nodeTlsInfo } from './tls-info.ts'
import type { SwarmIdentity } from './contract.ts'
import type { SwarmNode } from './swarm.ts'
import { programFile } from '../paths.ts'

/**
 * How long the managers wait for a node that announced a restart. A package upgrade takes about 10 s. If the machine
 * fails during the restart, this delays its detection.
 */
const RESTART_GRACE_MS = 30_000
/**
 * The node sends its description at least this often. This covers changes that cause no event, and fields that managers
 * of an earlier version could not store.
 */
const DESCRIBE_PERIOD_MS = 60_000

/**
 * Two machines with the same identity that cannot reach each other would replace each other's session forever. So if
 * this many young sessions are replaced within `REPLACED_WINDOW_MS`, the agent pauses for `DUPLICATE_PAUSE_MS`.
 */
const REPLACED_LIMIT = 5
const REPLACED_WINDOW_MS = 60_000
/** A session counts as young until it has lasted this long. */
const SETTLED_SESSION_MS = 10_000
const DUPLICATE_PAUSE_MS = 300_000

export interface ClusterWorkerComponents {
  readonly swarm: Pick<
    SwarmNode,
    'onIdentity' | 'noticeManagers' | 'noticeCertificate' | 'noticeRemoval' | 'noticeRival' | 'dialAddress'
  >
  readonly plane: WorkerComponents['plane']
  readonly volumes?: WorkerComponents['volumes']
  readonly probes?: WorkerComponents['probes']
  readonly faults: WorkerComponents['faults']
  /** Returns the features of each new worker. */
  readonly features?: () => readonly CreateWorkerFeature[]
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  executor(context: ExecutorContext): Executor
  readonly describeNode: WorkerComponents['describeNode']
  readonly overrides?: WorkerComponents['overrides']
  /** Called when the node leaves its cluster, while it still has the cluster's networks. */
  onLeave?(): Promise<void>
  /** Receives each new identity before the worker does. */
  readonly peers: Pick<PeerLayer, 'become'>
}

/**
 * Starts the worker when the node joins, and gives it new credentials and managers. Ends it when the node leaves or is
 * removed (`node rm --force`), because other tasks then use the addresses of its tasks. Failed steps are retried.
 */
export class ClusterWorker {
  readonly #components: ClusterWorkerComponents
  readonly #dataRoot: string
  readonly #loop: ReconcileLoop
  readonly #description: ReconcileLoop
  #unsubscribe: (() => void) | undefined
  #worker: NodeWorker | undefined
  /** The identity in the worker's last description of the node. Undefined before it has started. */
  #described: AgentIdentity | undefined
  #identity: SwarmIdentity | undefined
  /** Until this time, the cluster treats another machine as this node. */
  #duplicateUntilMs = 0
  /** When young sessions were replaced, within the last minute. */
  #replacedAtMs: readonly number[] = []
  /** Id of a node that the cluster has removed. Its agent is not started again. */
  #removed = ''

  constructor(components: ClusterWorkerComponents, options: { readonly dataRoot: string }) {
    this.#components = components
    this.#dataRoot = options.dataRoot
    this.#loop = new ReconcileLoop(components, {
      part: 'agent',
      failed: "cannot update the agent to the node's identity; retrying",
      round: (signal) => this.#round(signal),
    })
    this.#description = new ReconcileLoop(components, {
      part: 'description of the node',
      failed: "cannot send the node's description to the managers",
      periodMs: DESCRIBE_PERIOD_MS,
      round: async () => this.#worker?.descriptionChanged(),
    })
  }

  /**
   * Subscribes to the node's identity. Call this before the swarm node starts, because it first reports the identity
   * from the last run.
   */
  follow(): void {
    this.#unsubscribe = this.#components.swarm.onIdentity((identity) => {
      this.#identity = identity
      this.#loop.kick()
    })
    this.#description.kick()
  }

  /** Sends the node's current description to the managers. */
  describe(): void {
    this.#description.kick()
  }

  /** The node's agent. Undefined outside a swarm. */
  get worker(): NodeWorker | undefined {
    return this.#worker
  }

  /** Why the agent is missing, has an old identity, or does not reach the leader. '' if there is no problem. */
  get failure(): string {
    if (this.#identity !== undefined && this.#components.clock.monotonicMs() < this.#duplicateUntilMs)
      return 'another machine has the identity of this node, as after copying its disk: on the copy, run "docker swarm leave --force" and join again'
    const trouble = this.#worker?.trouble() ?? ''
    const isStranded = trouble !== '' && this.#identity?.role === 'worker' && this.#worker?.manager() === undefined
    const advice = isStranded ? '; if the manager has a new address, run "essaim swarm join ADDRESS" here' : ''
    return this.#loop.failure || trouble + advice
  }

  /** Stops the agent. With `returning`, the containers keep running and the next process continues with them. */
  async stop(options: { readonly returning: boolean }): Promise<void> {
    this.#unsubscribe?.()
    await Promise.all([this.#loop.stop(), this.#description.stop()])
    if (options.returning) await this.#worker?.announceRestart(RESTART_GRACE_MS)
    await this.#worker?.stop()
  }

  async #round(signal: AbortSignal): Promise<void> {
    const identity = this.#identity
    // Open the node port first, so that the node's first description contains its address. If that fails, the agent
    // starts anyway, and the error is thrown at the end of the round.
    const listening = await Promise.allSettled([this.#components.peers.become(identity)])
    const desired = identity && identityForAgent(identity)
    for (
      let step = planAgent(desired, this.#removed, this.#described);
      step !== undefined && !signal.aborted;
      step = planAgent(desired, this.#removed, this.#described)
    ) {
      if (step.kind === 'leave') await this.#leave()
      else if (identity !== undefined && step.kind === 'start') await this.#start(identity)
      else if (step.kind === 'reconnect') this.#worker?.reconnect(step.reason)
      this.#described = step.kind === 'leave' ? undefined : desired
    }
    if (identity !== undefined) this.#shareManagers(identity)
    if (listening[0].status === 'rejected') throw listening[0].reason
  }

  /** An agent with a session knows the managers best. Without one, the node's record may know more. */
  #shareManagers({ managers }: SwarmIdentity): void {
    if (this.#worker?.manager() === undefined) this.#worker?.suggestManagers(managers)
    else this.#components.swarm.noticeManagers(this.#worker.managers())
  }

  async #start(identity: SwarmIdentity): Promise<void> {
    const worker = this.#create(identity)
    try {
      await worker.start()
    } catch (error) {
      await worker.stop()
      throw error
    }
    this.#worker = worker
  }

  async #leave(): Promise<void> {
    await this.#components.onLeave?.()
    await this.#worker?.leave()
    await this.#worker?.stop()
    this.#worker = undefined
    this.#duplicateUntilMs = 0
  }

  /**
   * Handles a failed session. Only a manager's explicit response means that the node was removed. A manager that does
   * not know the node may not have heard yet that it joined.
   */
  #sessionFailed(nodeId: string, error: Error, lastedMs: number): void {
    const failure = fromServiceError(error)
    if (hasCode(failure, 'session-superseded')) this.#superseded(nodeId, lastedMs)
    if (!hasCode(failure, 'node-removed') || this.#removed === nodeId) return
    const { swarm, logger } = this.#components
    this.#removed = nodeId
    logger.warn({ nodeId }, 'this node was removed from the swarm; stopping its tasks')
    swarm.noticeRemoval(failure)
    this.#loop.kick()
  }

  /**
   * Handles a session that another one replaced. Once is harmless: a manager that was cut off announces its old
   * sessions when it is back. Only a copied machine replaces the session repeatedly.
   */
  #superseded(nodeId: string, lastedMs: number): void {
    const { swarm, clock, logger } = this.#components
    logger.warn({ nodeId, lastedMs }, 'another session of this node has replaced this one')
    swarm.noticeRival()
    if (lastedMs >= SETTLED_SESSION_MS) return
    const nowMs = clock.monotonicMs()
    this.#replacedAtMs = [...this.#replacedAtMs.filter((ms) => nowMs - ms < REPLACED_WINDOW_MS), nowMs]
    if (this.#replacedAtMs.length < REPLACED_LIMIT) return
    this.#replacedAtMs = []
    logger.warn({ nodeId }, 'another machine has the identity of this node')
    this.#duplicateUntilMs = nowMs + DUPLICATE_PAUSE_MS
    this.#worker?.delayNextSession(DUPLICATE_PAUSE_MS)
  }

  #create(identity: SwarmIdentity): NodeWorker {
    const { swarm, plane, features, clock, random, logger, executor, describeNode } = this.#components
    return createWorker(
      {
        plane,
        features: features?.() ?? [],
        ...(this.#components.volumes && { volumes: this.#components.volumes }),
        clock,
        random,
        logger: logger.child({ part: 'worker' }),
        executor,
        describeNode,
        faults: this.#components.faults,
        probes: this.#components.probes,
        ...(this.#components.overrides && { overrides: this.#components.overrides }),
        dialAddress: (address) => swarm.dialAddress(address),
        managersChanged: (managers) => swarm.noticeManagers(managers),
        sessionFailed: (error, lastedMs) => this.#sessionFailed(identity.nodeId, error, lastedMs),
        credentials: {
          current: () => this.#identity?.credentials,
          renew: (notice) => swarm.noticeCertificate({ ...notice, role: notice.role as 0 | 1 }),
        },
      },
      {
        nodeId: identity.nodeId,
        dataRoot: this.#dataRoot,
        managers: identity.managers.map(({ nodeId, address }) => ({ nodeId, address })),
        heartbeatThread: pathToFileURL(programFile('heartbeat-thread.js', '../worker/agent/heartbeat-thread.ts')),
      },
    )
  }
}

function identityForAgent(identity: SwarmIdentity): AgentIdentity {
  const { nodeId, role, dataPathAddress, advertiseAddress, credentials } = identity
  return { nodeId, role, dataPathAddress, advertiseAddress, tls: nodeTlsInfo(credentials) }
}

/** The facts about its node that an agent sends to the managers at the start of a session. */
export interface AgentIdentity {
  readonly nodeId: string
  readonly role: 'worker' | 'manager'
  readonly dataPathAddress: string
  readonly advertiseAddress: string
  /** The root CA that the node trusts, and the issuer of its certificate. A normal renewal changes neither. */
  readonly tls: NodeTlsInfo | undefined
}

export type AgentStep =
  | { readonly kind: 'start' }
  /** Ends the node's tasks and removes the data it keeps for the cluster. */
  | { readonly kind: 'leave' }
  /** Opens a new session, which sends the current description of the node. */
  | { readonly kind: 'reconnect'; readonly reason: string }

/**
 * Returns the next step, or undefined if nothing has to change. Pure.
 * @param desired the node's identity; undefined outside a swarm
 * @param removedId id of a node that the cluster has removed; '' for none
 * @param running the identity with which the agent last described the node; undefined if no agent runs
 */
export function planAgent(
  desired: AgentIdentity | undefined,
  removedId: string,
  running: AgentIdentity | undefined,
): AgentStep | undefined {
  const nodeId = desired?.nodeId === removedId ? undefined : desired?.nodeId
  if (running !== undefined && running.nodeId !== nodeId) return { kind: 'leave' }
  if (desired === undefined || nodeId === undefined) return undefined
  if (running === undefined) return { kind: 'start' }
  const reason = reasonToReconnect(desired, running)
  return reason === undefined ? undefined : { kind: 'reconnect', reason }
}

function reasonToReconnect(desired: AgentIdentity, running: AgentIdentity): string | undefined {
  if (desired.role !== running.role) return 'the role of this node has changed'
  if (desired.dataPathAddress !== running.dataPathAddress || desired.advertiseAddress !== running.advertiseAddress)
    return 'the address of this node has changed'
  return isDeepStrictEqual(desired.tls, running.tls) ? undefined : 'the root CA of the swarm is rotated'
}
