/** The tasks of a service as the Engine API lists them. */
import { eventually, type TestHost } from './cluster.ts'

export interface ListedTask {
  readonly ID: string
  readonly NodeID: string
  readonly Slot?: number
  readonly DesiredState: string
  readonly Status: {
    readonly State: string
    readonly Err?: string
    readonly Timestamp: string
    readonly ContainerStatus?: { readonly ContainerID: string; readonly PID: number; readonly ExitCode: number }
  }
  readonly NetworksAttachments?: readonly {
    readonly Network: { readonly Spec: { readonly Name: string } }
    readonly Addresses: readonly string[]
  }[]
}

/** All tasks of the service that the cluster still knows, sorted by id. */
export async function tasksOf(manager: TestHost, service: string): Promise<readonly ListedTask[]> {
  const filters = encodeURIComponent(JSON.stringify({ service: [service] }))
  const { status, body } = await manager.api('GET', `/tasks?filters=${filters}`)
  if (status !== 200) throw new Error(`tasks of ${service}: ${status} ${JSON.stringify(body)}`)
  return [...(body as readonly ListedTask[])].sort((left, right) => (left.ID < right.ID ? -1 : 1))
}

/** Returns the tasks whose state and desired state are running. */
export async function runningTasksOf(manager: TestHost, service: string): Promise<readonly ListedTask[]> {
  return (await tasksOf(manager, service)).filter(
    (task) => task.Status.State === 'running' && task.DesiredState === 'running',
  )
}

/** Waits for an exact number of running tasks. */
export function settledTasks(
  manager: TestHost,
  service: string,
  count: number,
  timeoutMs?: number,
): Promise<readonly ListedTask[]> {
  return eventually(
    `${count} running tasks of ${service}`,
    async () => {
      const running = await runningTasksOf(manager, service)
      if (running.length !== count)
        throw new Error(
          JSON.stringify(
            (await tasksOf(manager, service)).map(({ ID, NodeID, DesiredState, Status }) => ({
              ID,
              NodeID,
              DesiredState,
              Status,
            })),
          ).slice(0, 2_000),
        )
      return running
    },
    timeoutMs,
  )
}

/** Address of the task on the network, without its mask. */
export function addressOn(task: ListedTask, network: string): string {
  const attachment = task.NetworksAttachments?.find((each) => each.Network.Spec.Name === network)
  const address = attachment?.Addresses[0]?.split('/')[0]
  if (address === undefined) throw new Error(`task ${task.ID} has no address on ${network}`)
  return address
}

/** Id of the node in the swarm. */
export const nodeIdOf = (host: TestHost): Promise<string> => host.docker('info', '--format', '{{.Swarm.NodeID}}')
