/** Passes `docker stop`, `start`, `restart` and `kill` to the worker if the container belongs to a replica. */
import type { ContainerCommands } from '../../api/routes/containers.ts'
import type { ContainerEngine } from '../../engine/contract.ts'
import { signalNumber } from '../../runtime/container/index.ts'
import { conflict, hasClass, unavailable } from '../../shared/base/errors.ts'
import type { NodeWorker, ReplicaCommands } from '../../worker/index.ts'

const notReady = (consequence: string): Error =>
  unavailable('worker-not-ready', `the node has not loaded its tasks yet, so ${consequence}; try again in a moment`)

/** A stop must work even while the worker cannot start, but it must not look as if it would last. */
const WITHOUT_WORKER: ReplicaCommands = {
  async stop(stopProcess) {
    await stopProcess().catch((error: unknown) => {
      if (!hasClass(error, 'not-modified')) throw error
    })
    throw notReady('the container has stopped, but may start again')
  },
  start: () => Promise.reject(notReady('it cannot start a replica')),
  restart: () => Promise.reject(notReady('it cannot restart a replica')),
  signal: (sendSignal) => sendSignal(),
}

/** Other signals, such as SIGHUP, ask a server to reload. If it exits after one of those, it has crashed. */
function asksToExit(signal: string, stopSignal = 'SIGTERM'): boolean {
  return [stopSignal, 'SIGTERM', 'SIGINT', 'SIGQUIT'].some((each) => signalNumber(each) === signalNumber(signal))
}

/** @param findWorker returns undefined outside a swarm, and while the worker starts */
export function createContainerCommands(
  engine: ContainerEngine,
  findWorker: () => NodeWorker | undefined,
): ContainerCommands {
  /** @throws invalid-argument for an unknown signal, before anything is recorded */
  async function findReplica(reference: string, signal?: string) {
    const { taskId, keepsFiles, State, Config } = await engine.inspectBriefly(reference)
    if (taskId === undefined) return {}
    if (signal !== undefined) signalNumber(signal)
    const worker = findWorker()
    const replica = worker === undefined && keepsFiles === true ? WITHOUT_WORKER : worker?.replica(taskId)
    return { replica, keepsFiles, isRunning: State.Running, stopSignal: Config.StopSignal }
  }

  /**
   * A prepared or rejected task has a container with the address and the volumes of the task that runs.
   * @throws conflict `not-a-replica` for such a container, and for that of a task that has been replaced
   */
  async function findStartableReplica(reference: string, signal?: string): Promise<ReplicaCommands | undefined> {
    const { replica, keepsFiles, isRunning } = await findReplica(reference, signal)
    if (replica !== undefined || keepsFiles !== true || isRunning) return replica
    const reason = 'its task has been replaced, has never run, or waits to replace another one'
    throw conflict('not-a-replica', `cannot start ${reference}: ${reason}; use "essaim stack start STACK SERVICE"`)
  }

  return {
    async startContainer(reference) {
      const replica = await findStartableReplica(reference)
      await (replica ? replica.start() : engine.startContainer(reference))
    },

    async stopContainer(reference, options) {
      const { replica } = await findReplica(reference, options.signal)
      const stop = (): Promise<void> => engine.stopContainer(reference, options)
      await (replica ? replica.stop(stop) : stop())
    },

    async restartContainer(reference, options) {
      const replica = await findStartableReplica(reference, options.signal)
      if (replica === undefined) return engine.restartContainer(reference, options)
      await replica.restart(() => engine.stopContainer(reference, options))
      engine.announceRestart(reference)
    },

    async kill(reference, signal) {
      const { replica, isRunning, stopSignal } = await findReplica(reference, signal)
      const send = (): Promise<void> => engine.kill(reference, signal)
      if (replica === undefined || !isRunning) await send()
      else if (signalNumber(signal) === signalNumber('SIGKILL')) await replica.stop(send)
      else if (asksToExit(signal, stopSignal)) await replica.signal(send)
      else await send()
    },
  }
}
