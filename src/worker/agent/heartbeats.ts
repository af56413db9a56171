/**
 * Starts and stops the agent's heartbeats. They run on a thread in production, and on the agent's own event loop in
 * simulations and small tests.
 */
import { Worker } from 'node:worker_threads'
import type { NodeCondition } from '../../../proto/gen/objects.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { findBug, type Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { ConnectDispatcher } from './connection.ts'
import { HeartbeatLoop, type HeartbeatReport, type HeartbeatTarget } from './heartbeat-loop.ts'
import type { HeartbeatCommand } from './heartbeat-thread.ts'

export interface Heartbeats {
  /**
   * Starts the thread. Call this before a session is opened, so that the first heartbeat does not wait for the thread.
   */
  prepare(): void
  follow(target: HeartbeatTarget): void
  /** Sets the sequence that each heartbeat reports. */
  setProgrammed(sequence: number): void
  /** See `NodeWorker.reportConditions`. */
  setConditions(conditions: readonly NodeCondition[]): void
  pause(): void
  onReport(listener: (report: HeartbeatReport) => void): void
  stop(): Promise<void>
}

/**
 * Runs heartbeats on their own thread. If the thread ends, the heartbeats are reported as lost, and the next session
 * starts a new one.
 */
export function threadedHeartbeats(
  { logger, faults }: { readonly logger: Logger; readonly faults: Faults },
  threadUrl: URL,
): Heartbeats {
  const programmed = new BigInt64Array(new SharedArrayBuffer(BigInt64Array.BYTES_PER_ELEMENT))
  let listener: (report: HeartbeatReport) => void = () => undefined
  let worker: Worker | undefined
  let sessionId = ''
  const spawn = (): Worker => {
    const thread = new Worker(threadUrl, {
      workerData: programmed,
      name: 'heartbeat',
      resourceLimits: { maxYoungGenerationSizeMb: 3 },
    })
    const died = (reason: string): void => {
      if (worker !== thread) return
      worker = undefined
      logger.error({ reason }, 'the heartbeat thread ended')
      listener({ sessionId, kind: 'lost', reason })
    }
    thread.on('message', (report: HeartbeatReport) => listener(report))
    thread.on('error', (error) => {
      if (findBug(error)) faults.note({ part: 'heartbeat thread' }, error)
      died(messageOf(error))
    })
    thread.on('exit', (code) => died(`exit ${code}`))
    thread.unref()
    return thread
  }
  const post = (command: HeartbeatCommand): void => worker?.postMessage(command)
  return {
    prepare() {
      worker ??= spawn()
    },
    follow(target) {
      worker ??= spawn()
      sessionId = target.sessionId
      post({ kind: 'follow', target })
    },
    setProgrammed: (sequence) => void Atomics.store(programmed, 0, BigInt(sequence)),
    setConditions: (conditions) => post({ kind: 'conditions', conditions }),
    pause: () => post({ kind: 'stop' }),
    onReport: (next) => {
      listener = next
    },
    async stop() {
      const thread = worker
      worker = undefined
      await thread?.terminate()
    },
  }
}

/** Runs heartbeats on the agent's own event loop. */
export function inlineHeartbeats(clock: Clock, connect?: ConnectDispatcher): Heartbeats {
  let programmed = 0
  let listener: (report: HeartbeatReport) => void = () => undefined
  const loop = new HeartbeatLoop(
    clock,
    () => programmed,
    (report) => listener(report),
    connect,
  )
  return {
    prepare: () => undefined,
    follow: (target) => loop.follow(target),
    setProgrammed: (sequence) => {
      programmed = sequence
    },
    setConditions: (conditions) => loop.setConditions(conditions),
    pause: () => loop.stop(),
    onReport: (next) => {
      listener = next
    },
    stop() {
      loop.stop()
      return Promise.resolve()
    },
  }
}
