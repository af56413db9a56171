/**
 * The containers in which a migration reads and writes files. Their image is made of the programs of an Essaim manager,
 * so neither side needs a registry. They have no network: all data passes through this client, as the streams of
 * `exec`.
 */
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import type { ContainerSummary, Mount } from '../../../shared/api-types/containers.ts'
import type { ImageInspect } from '../../../shared/api-types/images.ts'
import type { ContainerSpec, Service } from '../../../shared/api-types/swarm.ts'
import { conflict, failedPrecondition } from '../../../shared/base/errors.ts'
import type { EngineClient } from '../../client.ts'
import { allEnded, finish, isUp, listTasks, unlessMissing, waitFor, type Waiting } from '../calls.ts'
import { MigrationLock } from '../cluster/lock.ts'
import { HELPER_LABEL } from '../model.ts'
import type { DockerSource } from '../docker/source.ts'
import type { Shell } from './shell.ts'

const IMAGE = 'essaim.invalid/migration:1'
const LABELS = { [HELPER_LABEL]: '' }
const PATH = 'PATH=/usr/sbin:/usr/bin:/sbin:/bin'

export class Helpers {
  readonly #source: DockerSource
  readonly #target: EngineClient
  readonly #waiting: Waiting
  /** By the id of an old node. */
  readonly #imported = new Map<string, Promise<unknown>>()
  #archive: Buffer = Buffer.alloc(0)
  #image = { pinned: '', architecture: '' }
  readonly #lock: MigrationLock

  constructor(source: DockerSource, target: EngineClient, waiting: Waiting) {
    this.#source = source
    this.#target = target
    this.#waiting = waiting
    this.#lock = new MigrationLock(target)
  }

  /** Takes the lock, and removes the leftovers of a killed run. @throws conflict `migrate-running` */
  async start(): Promise<void> {
    const target = this.#target
    await this.#lock.requireFree()
    this.#archive = await buffer(await target.raw('GET', '/migration/programs'))
    await this.#import(target)
    const { Descriptor, Architecture } = await target.json<ImageInspect>('GET', `/images/${IMAGE}/json`)
    this.#image = { pinned: `${IMAGE}@${Descriptor?.digest}`, architecture: Architecture }
    await this.#lock.take(IMAGE)
    await this.removeAll()
  }

  /** @throws conflict `migrate-running` if this run has lost the lock */
  async requireLock(): Promise<void> {
    if (!(await this.#lock.isHeld()))
      throw conflict('migrate-running', 'the connection to the new cluster was interrupted')
  }

  /** Takes the lock again if it has ended with its connection. @throws conflict if another run has it */
  async regainLock(): Promise<void> {
    if (await this.#lock.isHeld()) return
    await this.#lock.release()
    await this.#lock.requireFree()
    await this.#lock.take(IMAGE)
  }

  /** Removes all helpers, if this run has the lock and the engines respond. Otherwise the next run does. */
  async stop(): Promise<void> {
    const isHeld = await this.#lock.isHeld().catch(() => false)
    if (isHeld) await this.removeAll().catch(() => undefined)
    await this.#lock.release()
    if (!isHeld) return
    const engines = [this.#target, ...[...this.#imported.keys()].map((node) => this.#source.engine(node))]
    await Promise.allSettled(
      engines.map((client) => client.json('DELETE', `/images/${IMAGE}`, { query: { force: true } })),
    )
  }

  async removeAll(): Promise<void> {
    const query = { all: true, filters: { label: [HELPER_LABEL] } }
    for (const client of [this.#target, ...(this.#source.isSwarm ? [this.#source.first] : [])]) {
      const services = await client.json<Service[]>('GET', '/services', { query: { filters: query.filters } })
      await allEnded(services.map(({ ID }) => client.json('DELETE', `/services/${ID}`).catch(unlessMissing)))
    }
    const removals = this.#source.nodes
      .flatMap(({ id }) => this.#source.find(id) ?? [])
      .map(async (client) => {
        const found = await client.json<ContainerSummary[]>('GET', '/containers/json', { query })
        // Swarm removes the containers of its tasks.
        for (const { Id } of found.filter(({ Labels }) => !('com.docker.swarm.task.id' in Labels)))
          await client.json('DELETE', `/containers/${Id}`, { query: { force: true } }).catch(unlessMissing)
      })
    await allEnded(removals)
  }

  #import(client: EngineClient): Promise<unknown> {
    const query = { fromSrc: '-', repo: IMAGE, changes: `ENV ${PATH}` }
    return finish(client.messages('POST', '/images/create', { query, stream: Readable.from([this.#archive]) }))
  }

  async #prepareOld(node: string): Promise<EngineClient> {
    const client = this.#source.engine(node)
    const { Arch } = await client.json<{ Arch: string }>('GET', '/version')
    if (Arch !== this.#image.architecture)
      throw failedPrecondition(
        'migrate-architecture',
        `${this.#source.hostname(node)} has the architecture ${Arch}, and the new manager ${this.#image.architecture}. Volumes and secrets move only between machines of one architecture`,
      )
    if (!this.#imported.has(node)) this.#imported.set(node, this.#import(client))
    await this.#imported.get(node)
    return client
  }

  /**
   * Starts a container on one of Docker's nodes. It can only read the mounts.
   *
   * @throws failed-precondition `migrate-architecture` if the node and the new manager have different architectures
   */
  async startOld(node: string, mounts: readonly Mount[], isPrivileged: boolean): Promise<Shell> {
    const client = await this.#prepareOld(node)
    const HostConfig = {
      Mounts: mounts.map((mount) => ({ ...mount, ReadOnly: true })),
      NetworkMode: 'none',
      SecurityOpt: ['label=disable'],
      CapAdd: isPrivileged ? ['SYS_ADMIN'] : [],
    }
    const body = { Image: IMAGE, Cmd: ['sleep', 'infinity'], Labels: LABELS, HostConfig }
    const { Id: id } = await client.json<{ Id: string }>('POST', '/containers/create', { body })
    await client.json('POST', `/containers/${id}/start`)
    return { client, id }
  }

  /**
   * Starts a task in Docker's swarm, because only tasks get secrets.
   *
   * @throws failed-precondition `migrate-architecture` if the node and the new manager have different architectures
   */
  async startOldTask(node: string, container: ContainerSpec): Promise<Shell> {
    const client = await this.#prepareOld(node)
    return { client, id: await this.#startTask(this.#source.first, node, { ...container, Image: IMAGE }) }
  }

  /** Starts a task on a node of the new cluster. Its manager passes `exec` on. */
  async startNew(node: string, container: ContainerSpec): Promise<Shell> {
    const spec = { ...container, Image: this.#image.pinned, SecurityOpt: ['label=disable'] }
    return { client: this.#target, id: await this.#startTask(this.#target, node, spec) }
  }

  async #startTask(manager: EngineClient, node: string, container: ContainerSpec): Promise<string> {
    const ContainerSpec = { ...container, Command: ['sleep', 'infinity'], StopSignal: 'SIGKILL', Labels: LABELS }
    const id = await createHelperService(manager, { ContainerSpec, Placement: { Constraints: [`node.id == ${node}`] } })
    let containerId = ''
    await waitFor(this.#waiting, async () => {
      const [task] = await listTasks(manager, [id])
      const { State = 'new', Err = State, ContainerStatus } = task?.Status ?? {}
      if (State === 'failed' || State === 'rejected')
        throw failedPrecondition('migrate-helper', `a helper cannot start: ${Err}`)
      containerId = ContainerStatus?.ContainerID ?? ''
      return task && isUp(task) ? undefined : `a helper does not start: ${Err}`
    })
    return containerId
  }
}

/** Returns the id of a service with a task on each node that `task` allows. The tasks are not restarted. */
export async function createHelperService(
  manager: EngineClient,
  task: object,
  headers: Readonly<Record<string, string>> = {},
): Promise<string> {
  const Name = `essaim-migration-${crypto.randomUUID().slice(0, 8)}`
  const TaskTemplate = { ...task, RestartPolicy: { Condition: 'none' } }
  const body = { Name, Labels: LABELS, TaskTemplate, Mode: { Global: {} } }
  const { ID } = await manager.json<{ ID: string }>('POST', '/services/create', { body, headers })
  return ID
}
