/**
 * The containers in which a migration reads and writes files. Their image is made of the programs of an Essaim manager,
 * so neither side needs a registry. They have no network: all data passes through this client, as the streams of `exec`.
 */
import { addAbortListener } from 'node:events'
import { Readable, type Duplex } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import type { ContainerSummary, ExecInspect, Mount } from '../../../shared/api-types/containers.ts'
import type { ImageInspect } from '../../../shared/api-types/images.ts'
import type { ContainerSpec, Service } from '../../../shared/api-types/swarm.ts'
import { conflict, failedPrecondition } from '../../../shared/base/errors.ts'
import { toPlainText } from '../../../shared/base/safe-text.ts'
import type { EngineClient } from '../../client.ts'
import { demultiplex } from '../../streams.ts'
import { allEnded, finish, isUp, listTasks, unlessMissing, waitFor, type Waiting } from '../calls.ts'
import { HELPER_LABEL } from '../model.ts'
import type { DockerSource } from '../docker/source.ts'

const IMAGE = 'essaim.invalid/migration:1'
const LOCK = 'essaim-migration-lock'
const LABELS = { [HELPER_LABEL]: '' }
const PATH = 'PATH=/usr/sbin:/usr/bin:/sbin:/bin'
/** The lock ends with the connection of this client. If that is not closed, it ends after a minute of silence. */
const LOCK_SCRIPT = 'while read -r -t 60; do :; done'
const HEARTBEAT_MS = 5_000
const ERROR_LENGTH = 1_000
/** More than a secret, Traefik's certificates or a list of measurements can have. */
const MAX_OUTPUT_BYTES = 64 << 20
const EXIT_TIMEOUT_MS = 15_000

/** A running container. */
export interface Shell {
  readonly client: EngineClient
  readonly id: string
}

export interface Execution {
  readonly input: Duplex
  readonly output: AsyncGenerator<Buffer>
  /** Call it after the end of `output`. @throws failed-precondition `migrate-program`, with the program's errors */
  requireSuccess(): Promise<void>
}

export async function execute({ client, id }: Shell, command: readonly string[], waiting: Waiting): Promise<Execution> {
  const body = { Cmd: command, User: '0', AttachStdin: true, AttachStdout: true, AttachStderr: true }
  const { Id } = await client.json<{ Id: string }>('POST', `/containers/${id}/exec`, { body })
  const { socket } = await client.hijack(`/exec/${Id}/start`, { body: { Detach: false, Tty: false } })
  socket.on('error', () => undefined)
  let errors = ''
  async function* read(): AsyncGenerator<Buffer> {
    const listener = addAbortListener(waiting.signal, () => socket.destroy())
    try {
      for await (const { stream, data } of demultiplex(socket)) {
        if (stream === 1) yield data
        else errors = (errors + data.toString()).slice(-ERROR_LENGTH)
      }
    } finally {
      listener[Symbol.dispose]()
    }
  }
  const requireSuccess = (): Promise<void> =>
    waitFor({ ...waiting, timeoutMs: EXIT_TIMEOUT_MS }, async () => {
      const { Running, ExitCode } = await client.json<ExecInspect>('GET', `/exec/${Id}/json`)
      if (Running || ExitCode === null) return `the connection to ${client.endpoint.url} was lost`
      if (ExitCode === 0) return undefined
      throw failedPrecondition(
        'migrate-program',
        toPlainText(errors.trim()) || `a program has ended with status ${ExitCode}`,
      )
    })
  return { input: socket, output: read(), requireSuccess }
}

/** Runs a program to its end, and returns its output. */
export async function run(shell: Shell, command: readonly string[], waiting: Waiting): Promise<Buffer> {
  const chunks: Buffer[] = []
  let length = 0
  const program = await execute(shell, command, waiting)
  for await (const chunk of program.output) {
    if ((length += chunk.length) > MAX_OUTPUT_BYTES)
      throw failedPrecondition('migrate-program', 'a program prints too much')
    chunks.push(chunk)
  }
  await program.requireSuccess()
  return Buffer.concat(chunks)
}

/** @param args are `$1` and so on. They may be hostile, so they are never part of the script */
export const bash = (script: string, ...args: readonly string[]): readonly string[] => [
  'bash',
  '-euo',
  'pipefail',
  '-c',
  script,
  'bash',
  ...args,
]

export class Helpers {
  readonly #source: DockerSource
  readonly #target: EngineClient
  readonly #waiting: Waiting
  /** By the id of an old node. */
  readonly #imported = new Map<string, Promise<unknown>>()
  #archive: Buffer = Buffer.alloc(0)
  #image = { pinned: '', architecture: '' }
  #lock: { readonly id: string; readonly socket: Duplex; readonly timer: NodeJS.Timeout } | undefined

  constructor(source: DockerSource, target: EngineClient, waiting: Waiting) {
    this.#source = source
    this.#target = target
    this.#waiting = waiting
  }

  /** Takes the lock, and removes what a killed run has left. @throws conflict `migrate-running` */
  async start(): Promise<void> {
    const target = this.#target
    const holder = await target
      .json<{ Id: string; State: { Running: boolean } }>('GET', `/containers/${LOCK}/json`)
      .catch(unlessMissing)
    if (holder?.State.Running === true)
      throw conflict(
        'migrate-running',
        'another "essaim migrate" is at work on this cluster; if it was cut off, wait a minute',
      )
    if (holder !== undefined) await target.json('DELETE', `/containers/${holder.Id}`).catch(unlessMissing)
    this.#archive = await buffer(await target.raw('GET', '/migration/programs'))
    await this.#import(target)
    const { Descriptor, Architecture } = await target.json<ImageInspect>('GET', `/images/${IMAGE}/json`)
    this.#image = { pinned: `${IMAGE}@${Descriptor?.digest}`, architecture: Architecture }
    const body = {
      Image: IMAGE,
      Cmd: bash(LOCK_SCRIPT),
      OpenStdin: true,
      StdinOnce: true,
      AttachStdin: true,
      HostConfig: { NetworkMode: 'none' },
    }
    const { Id: id } = await target.json<{ Id: string }>('POST', '/containers/create', { query: { name: LOCK }, body })
    const { socket } = await target.hijack(`/containers/${id}/attach`, {
      query: { stream: true, stdin: true, stdout: true },
    })
    socket.on('error', () => undefined).resume()
    this.#lock = { id, socket, timer: setInterval(() => socket.write('\n'), HEARTBEAT_MS) }
    await target.json('POST', `/containers/${id}/start`)
    await this.removeAll()
  }

  /** A laptop that has slept must not continue: another run may have taken over. @throws conflict `migrate-running` */
  async requireLock(): Promise<void> {
    const path = `/containers/${this.#lock?.id ?? LOCK}/json`
    const found = await this.#target.json<{ State: { Running: boolean } }>('GET', path).catch(unlessMissing)
    if (found?.State.Running !== true)
      throw conflict('migrate-running', 'the connection to the new cluster was interrupted')
  }

  /** Removes all helpers, if the engines answer. Otherwise the next run does. */
  async stop(): Promise<void> {
    if (this.#lock === undefined) return
    const { id, socket, timer } = this.#lock
    const ignore = (): undefined => undefined
    await this.requireLock()
      .then(() => this.removeAll())
      .catch(ignore)
    clearInterval(timer)
    await this.#target.json('DELETE', `/containers/${id}`, { query: { force: true } }).catch(ignore)
    socket.destroy()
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

  /** Starts a container on one of Docker's nodes. It can only read the mounts. */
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

  /** Starts a task in Docker's swarm, because only tasks get secrets. */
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
  return (
    await manager.json<{ ID: string }>('POST', '/services/create', {
      body: { Name, Labels: LABELS, TaskTemplate, Mode: { Global: {} } },
      headers,
    })
  ).ID
}
