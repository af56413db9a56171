/** Finds the containers through which `essaim compose cp` reaches the files of a service. */
import { failedPrecondition, notFound } from '../../shared/base/errors.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'
import type { Cli, OptionValues } from '../command.ts'
import { toServiceName, type OpenedProject } from './project.ts'
import { isJob, listReplicas, selectIndex, readStates } from './replicas.ts'

export interface CopyTargets {
  /** The ids of their tasks, in the order of the replicas. Never empty. */
  readonly containers: readonly string[]
  /** True if the service will never run in these containers again, so that only their volumes last. */
  readonly areTemporary: boolean
}

/**
 * Calls `work` with the containers of a service. If it has none, as before a release has reached it,
 * `work` gets a container that has the service's volumes and never starts.
 * @throws not-found `no-such-replica`; failed-precondition `cp`
 */
export async function withCopyTargets(
  cli: Cli,
  {
    project,
    service,
    options,
  }: { readonly project: OpenedProject; readonly service: string; readonly options: OptionValues },
  work: (targets: CopyTargets) => Promise<void>,
): Promise<void> {
  const name = toServiceName(project, service)
  const services = project.services.filter(({ Spec }) => Spec.Name === name)
  const replicas = selectIndex(await listReplicas(cli, services), options)
  const containers = replicas.filter(({ task }) => task.Status.ContainerStatus?.ContainerID).map(({ task }) => task.ID)
  if (containers.length > 0) {
    const states = await readStates(cli, project.stack)
    const isDown = states.some(({ Name, IsDown }) => Name === name && IsDown === true)
    await work({ containers, areTemporary: isDown || services.some(isJob) })
    return
  }
  const index = Number(options['index'] ?? 0)
  if (index > 1) throw notFound('no-such-replica', `service ${service} has no container with the index ${index}`)
  await withIdleRun(cli, project.stack, name, (id) => work({ containers: [id], areTemporary: true }))
}

/** Calls `work` with a one-off task whose container is created but not started. The cluster removes it afterwards. */
async function withIdleRun(
  cli: Cli,
  stack: string,
  service: string,
  work: (id: string) => Promise<void>,
): Promise<void> {
  const client = cli.client()
  // The entrypoint tells the cluster that this is no second database server. The image need not have the program.
  const body = { Service: service, Entrypoint: ['true'], NoDeps: true }
  const { ID } = await client.call('POST /stacks/{name}/runs', { params: { name: stack }, body })
  const left = new AbortController()
  const request = { params: { id: ID }, signal: AbortSignal.any([cli.signal, left.signal]) }
  const unreachable = (reason: string): Error =>
    failedPrecondition('cp', `cannot reach the files of ${service}: ${toPlainText(reason)}`)
  try {
    for await (const progress of client.lines('POST /runs/{id}/wait', request)) {
      if (progress.error !== undefined) throw unreachable(progress.error)
      if (progress.State === 'ended') throw unreachable(progress.Message)
      if (progress.State !== 'ready') continue
      await work(ID)
      return
    }
    throw unreachable('the connection to the cluster has ended')
  } finally {
    left.abort()
  }
}
