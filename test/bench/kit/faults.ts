/** Faults of a manager and its host. Each starts immediately, and returns a function that ends it. */
import type { TestCluster, TestHost } from '../../kit/cluster.ts'
import { killManager } from '../../kit/manager-state.ts'

type Fault = (cluster: TestCluster, host: TestHost) => Promise<() => Promise<void> | void>

export const FAULTS: Readonly<Record<string, Fault>> = {
  /** Kills the manager process. essaimd starts it again. */
  async kill(_cluster, host) {
    await killManager(host)
    return () => undefined
  },

  /** Sends SIGTERM to essaimd, as `systemctl restart` does. The manager transfers its leadership. */
  async restart(_cluster, host) {
    const ended = host.killDaemon('SIGTERM')
    return async () => {
      await ended
      await host.startDaemon()
    }
  },

  /** Stops every process of the host. Connections stay open, but get no response. */
  async freeze(_cluster, { host }) {
    const pids = host.pids()
    for (const pid of pids) process.kill(pid, 'SIGSTOP')
    return () => {
      for (const pid of pids) process.kill(pid, 'SIGCONT')
    }
  },

  /** Disconnects the host from the network. */
  async cut(_cluster, { host }) {
    await host.setLink(false)
    return () => host.setLink(true)
  },

  /** Disconnects the host first, because the kernel would close the connections of a killed process. */
  async 'power-off'(cluster, host) {
    await host.host.setLink(false)
    const ended = host.host.kill()
    return async () => {
      await ended
      await cluster.startAgain(host)
    }
  },
}
