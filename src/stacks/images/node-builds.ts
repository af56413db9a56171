/**
 * The builds that run on this node for the leader. A build outlives its connection for a while, so that the next leader
 * can join it instead of starting again.
 */
import type { Socket } from 'node:net'
import pLimit from 'p-limit'
import type { Timer } from '../../shared/base/clock.ts'
import { canceled, explainError, systemErrorCode, unavailable } from '../../shared/base/errors.ts'
import { KeyedQueue, untilAborted } from '../../shared/base/lifecycle.ts'
import { toBuildPurpose } from '../../shared/disk/plan.ts'
import { Checkouts } from './checkout.ts'
import { BUILD_ORDER, type BuildEvent, type BuildOrder } from '../../shared/peer/calls/builds.ts'
import type { RequestOf, StreamContext } from '../../shared/peer/index.ts'
import type { ImageParts } from './parts.ts'
import { readMessage, sendMessage } from '../../shared/peer/messages.ts'
import { RedactedOutput } from './output.ts'
import { runBuild } from './run-build.ts'

/** With more, they would take each other's memory. With one, a slow build would hold up the releases of all stacks. */
const MAX_CONCURRENT_BUILDS = 2
/** Longer than the election of a new leader, and than the restart of its essaimd. */
const ORPHAN_MS = 60_000
const HEARTBEAT_MS = 2_000
/** With these errors the build could succeed on another node, or in another attempt. */
const FAULTS_OF_NODE = ['object-damaged', 'daemon-stops', 'image-not-found-yet', 'leader-gone']
const FULL_DISK = ['no-space', 'file-too-large', 'ENOSPC']

interface Job {
  readonly abort: AbortController
  readonly sockets: Set<Socket>
  /** `RedactedOutput` limits its size. */
  readonly log: string[]
  readonly ended: Promise<BuildEvent>
  orphanTimer?: Timer
}

export class NodeBuilds {
  readonly #parts: ImageParts
  readonly #jobs = new Map<string, Job>()
  readonly #checkouts = new Checkouts()
  readonly #stacks = new KeyedQueue()
  /** Deployers and admins each have their own places, so that no deployer can keep an admin waiting. */
  readonly #limits = { deployers: pLimit(MAX_CONCURRENT_BUILDS), admins: pLimit(MAX_CONCURRENT_BUILDS) }

  constructor(parts: ImageParts) {
    this.#parts = parts
  }

  /** Serves `build.run`. */
  async serve({ key }: RequestOf<'build.run'>, { accept, signal }: StreamContext): Promise<void> {
    const { clock } = this.#parts
    const socket = accept()
    const order = await readMessage(socket, BUILD_ORDER)
    const job = this.#jobs.get(key) ?? this.#start(key, order)
    const heartbeat = clock.every(HEARTBEAT_MS, () => sendMessage(socket, {}))
    job.orphanTimer?.clear()
    job.sockets.add(socket)
    try {
      sendMessage(socket, { log: job.log.join('') })
      sendMessage(socket, await untilAborted(job.ended, signal))
      this.#forget(key, job)
    } finally {
      heartbeat.clear()
      job.sockets.delete(socket)
      if (job.sockets.size === 0 && this.#jobs.get(key) === job)
        job.orphanTimer = clock.after(ORPHAN_MS, () => this.#forget(key, job))
    }
  }

  /** Serves `build.cancel`. */
  cancel(prefix: string): void {
    for (const [key, job] of this.#jobs)
      if (key.startsWith(prefix)) this.#forget(key, job, canceled('release-ended', 'its release has ended'))
  }

  async stop(): Promise<void> {
    const jobs = [...this.#jobs]
    for (const [key, job] of jobs) this.#forget(key, job, unavailable('daemon-stops', 'essaimd is stopping'))
    await Promise.all(jobs.map(([, { ended }]) => ended))
  }

  #forget(key: string, job: Job, reason = unavailable('leader-gone', 'no leader waits for it')): void {
    job.orphanTimer?.clear()
    job.abort.abort(reason)
    if (this.#jobs.get(key) === job) this.#jobs.delete(key)
  }

  #start(key: string, order: BuildOrder): Job {
    const abort = new AbortController()
    const sockets = new Set<Socket>()
    const log = [] as string[]
    const secrets = Object.values(order.secrets).map((data) => Buffer.from(data, 'base64'))
    const output = new RedactedOutput(secrets, (text) => {
      log.push(text)
      for (const socket of sockets) sendMessage(socket, { log: text })
    })
    const job = { abort, sockets, log, ended: this.#run(order, output, abort.signal) }
    this.#jobs.set(key, job)
    return job
  }

  /** Never rejects. */
  async #run(order: BuildOrder, output: RedactedOutput, signal: AbortSignal): Promise<BuildEvent> {
    const run = () => {
      signal.throwIfAborted()
      return runBuild(this.#parts, { order, checkouts: this.#checkouts, output, signal })
    }
    const limit = this.#limits[order.isOfDeployer && order.isOfAdmin !== true ? 'deployers' : 'admins']
    if (limit.activeCount >= MAX_CONCURRENT_BUILDS) output.write('Waiting for other builds on this node\n')
    try {
      // A cancelled build of the same stack may still be cleaning up.
      return {
        built: await this.#stacks.run(order.stack, () =>
          limit(() => this.#parts.disk.withRoom(run, toBuildPurpose(order.isPreview))),
        ),
      }
    } catch (error) {
      const code = systemErrorCode(error) ?? ''
      const lacksSpace = FULL_DISK.includes(code)
      const isOfNode = lacksSpace || FAULTS_OF_NODE.includes(code)
      return {
        failure: {
          message: output.hide(explainError(error)),
          isOfNode,
          lacksSpace,
          lacksFiles: code === 'context-incomplete',
        },
      }
    } finally {
      output.end()
    }
  }
}
