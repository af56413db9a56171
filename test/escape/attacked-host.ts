/**
 * A host with a real `essaimd`, whose containers attack it.
 *
 *     const host = new AttackedHost('names')
 *     before(() => host.start())
 *     after(() => host.remove())
 *     test('…', async () => assert.equal((await host.run('cat /proc/kcore')).output, ''))
 *
 * `ESSAIM_TEST_RUNTIME` names the OCI runtime: crun, or runc. `ESSAIM_TEST_UNCHECKED=1` removes the checks of paths.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import type { ContainerInspect } from '../../src/shared/api-types/containers.ts'
import { eventually, PRODUCT, RUNTIME } from '../kit/cluster.ts'
import { Machine, type Daemon, type Reply } from '../kit/daemon-under-test.ts'
import { unframe } from '../kit/unframe.ts'

/** Timeout for containers on a busy machine. */
export const TIMEOUT_MS = 120_000

export { RUNTIME }

/** Part of the request that creates a container, including `HostConfig`. */
export type ContainerConfig = Readonly<Record<string, unknown>>

export interface Finished {
  readonly status: number
  /** Standard output, then standard error. */
  readonly output: string
}

/** Mounts the host's programs read-only: perl makes any system call (`syscall`), which busybox does not. */
export const HOST_PROGRAMS = ['/usr:/usr:ro', '/lib:/lib:ro', '/lib64:/lib64:ro']

const BUSYBOX_NAMES =
  `cat chmod chown cp dd echo env find grep head id ip kill ln ls mkdir mkfifo mknod mount mv nc printf ps pwd readlink
  rm sh sleep stat sync tail tar tee test touch true umount wc yes`.split(/\s+/)

export class AttackedHost {
  readonly machine: Machine
  readonly daemon: Daemon

  /** @param name short, and unique for each test file @param flags more flags for essaimd */
  constructor(name: string, flags: readonly string[] = []) {
    this.machine = new Machine(name)
    this.daemon = this.machine.daemon(['--default-runtime', RUNTIME, ...flags])
    this.daemon.dist = join(PRODUCT, 'dist')
  }

  /** Starts essaimd and imports busybox as the image `box:1`. */
  async start(flags: readonly string[] = []): Promise<void> {
    await this.daemon.start({ flags })
    await this.daemon.importBox(BUSYBOX_NAMES)
  }

  /** Imports an image with busybox, the files that `plant` writes, and Dockerfile instructions. */
  importImage(image: string, plant: (tree: string) => void, changes: readonly string[] = []): Promise<void> {
    return this.daemon.importImage(image, BUSYBOX_NAMES, plant, changes)
  }

  remove(): Promise<void> {
    return this.machine.remove()
  }

  /** Returns a path in a directory of the host that is removed with the host. */
  path(name: string): string {
    return join(this.machine.directory, name)
  }

  /** Calls the Engine API; fails the test unless the call succeeds. */
  async call(method: string, path: string, body?: unknown): Promise<Reply> {
    const reply = await this.daemon.call(method, path, body)
    assert.ok(reply.status < 400, `${method} ${path}: ${reply.status} ${reply.text}`)
    return reply
  }

  /** Creates a container for the shell script, without starting it. @returns its id */
  async create(script: string, config: ContainerConfig = {}): Promise<string> {
    const body = { Image: 'box:1', Cmd: ['sh', '-c', script], ...config }
    return (await this.call('POST', '/containers/create', body)).json<{ Id: string }>().Id
  }

  /** Creates and starts a container. @returns its id */
  async launch(script: string, config: ContainerConfig = {}): Promise<string> {
    const id = await this.create(script, config)
    await this.call('POST', `/containers/${id}/start`)
    return id
  }

  /** Runs a shell script in a container to its end, and removes the container. */
  async run(script: string, config: ContainerConfig = {}): Promise<Finished> {
    const id = await this.launch(script, config)
    const { StatusCode: status } = (await this.call('POST', `/containers/${id}/wait`)).json<{ StatusCode: number }>()
    const output = await this.logs(id)
    await this.call('DELETE', `/containers/${id}?force=1`)
    return { status, output }
  }

  /** Runs a command in a running container and waits for its end. @param options more fields of the request */
  async exec(
    id: string,
    command: readonly string[],
    options: Readonly<Record<string, unknown>> = {},
  ): Promise<Finished> {
    const request = { Cmd: command, AttachStdout: true, AttachStderr: true, ...options }
    const { Id: execId } = (await this.call('POST', `/containers/${id}/exec`, request)).json<{ Id: string }>()
    const { stdout, stderr } = unframe((await this.call('POST', `/exec/${execId}/start`, {})).body)
    const { ExitCode: status } = (await this.call('GET', `/exec/${execId}/json`)).json<{ ExitCode: number }>()
    return { status, output: stdout + stderr }
  }

  /** Starts a container that runs the Perl script and then sleeps. Resolves after the script. @returns its id */
  async afterPerl(script: string, binds: readonly string[] = []): Promise<string> {
    const Cmd = ['perl', '-e', `$| = 1; ${script}; print "ready"; sleep 1000`]
    const id = await this.launch('', { Cmd, HostConfig: { Binds: [...binds, ...HOST_PROGRAMS] } })
    await this.printed(id, 'ready')
    return id
  }

  /** Resolves when the container has printed the text. */
  async printed(id: string, text: string): Promise<void> {
    await eventually(`"${text}" in the log`, async () => (await this.logs(id)).includes(text), TIMEOUT_MS)
  }

  /** Returns the output of a container without a terminal. */
  async logs(id: string): Promise<string> {
    const { stdout, stderr } = unframe((await this.call('GET', `/containers/${id}/logs?stdout=1&stderr=1`)).body)
    return stdout + stderr
  }

  async inspect(id: string): Promise<ContainerInspect> {
    return (await this.call('GET', `/containers/${id}/json`)).json<ContainerInspect>()
  }
}
