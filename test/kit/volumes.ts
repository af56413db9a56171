/** Reads and moves the volumes of a test cluster. */
import { join } from 'node:path'
import type { SwarmVolume } from '../../src/shared/api-types/volumes.ts'
import { eventually, PRODUCT, runCommand, type CommandResult, type TestCluster, type TestHost } from './cluster.ts'

/** Runs the essaim command against a host. Does not reject for a non-zero status. */
export function tryEssaim(host: TestHost, ...args: readonly string[]): Promise<CommandResult> {
  return runCommand(join(PRODUCT, 'bin/essaim'), ['-H', `unix://${host.socket}`, ...args], { timeoutMs: 240_000 })
}

/** Returns the trimmed output. Rejects for a non-zero status. */
export async function essaim(host: TestHost, ...args: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await tryEssaim(host, ...args)
  if (status !== 0) throw new Error(`essaim ${args.join(' ')} exited with status ${status}: ${stderr}${stdout}`)
  return stdout.trim()
}

export async function volumesNamed(manager: TestHost, name: string): Promise<readonly SwarmVolume[]> {
  const { status, body } = await manager.api('GET', '/swarm/volumes')
  if (status !== 200) throw new Error(`GET /swarm/volumes: ${JSON.stringify(body)}`)
  return (body as SwarmVolume[]).filter(({ Name }) => Name === name)
}

export interface SlotTask {
  readonly ID: string
  readonly NodeID: string
  readonly Slot: number
  readonly DesiredState: string
  readonly Status: { readonly State: string; readonly Err?: string; readonly ContainerStatus?: { ContainerID: string } }
}

export async function tasksOf(manager: TestHost, service: string): Promise<readonly SlotTask[]> {
  const { status, body } = await manager.api('GET', `/tasks?filters=${JSON.stringify({ service: [service] })}`)
  if (status !== 200) throw new Error(`GET /tasks: ${JSON.stringify(body)}`)
  return body as SlotTask[]
}

export interface RunningTask {
  readonly id: string
  readonly host: TestHost
  readonly container: string
}

/** Waits until a slot has one task that has not ended, and that task runs on a node that is up. */
export function runningTask(cluster: TestCluster, manager: TestHost, service: string, slot = 1): Promise<RunningTask> {
  return eventually(`the task ${service}.${slot} to run`, async () => {
    const tasks = (await tasksOf(manager, service)).filter(({ Slot }) => Slot === slot)
    const [task, ...others] = tasks.filter(({ DesiredState }) => ['ready', 'running'].includes(DesiredState))
    if (task?.Status.State !== 'running' || others.length > 0)
      throw new Error(
        tasks.map(({ DesiredState, Status }) => `${DesiredState}/${Status.State} ${Status.Err ?? ''}`).join('; '),
      )
    const { body } = await manager.api('GET', `/nodes/${task.NodeID}`)
    const node = body as { Description: { Hostname: string }; Status: { State: string } }
    const container = task.Status.ContainerStatus?.ContainerID ?? ''
    return node.Status.State === 'ready' && { id: task.ID, host: cluster.host(node.Description.Hostname), container }
  })
}

/** Waits until a task of the service shows this text in `service ps`, and returns the whole text. */
export function taskSays(manager: TestHost, service: string, text: RegExp): Promise<string> {
  return eventually(`a task of ${service} to say ${String(text)}`, async () => {
    const errors = (await tasksOf(manager, service)).map(({ Status }) => Status.Err ?? '')
    const found = errors.find((error) => text.test(error))
    if (found === undefined) throw new Error(errors.join('; '))
    return found
  })
}
