/**
 * A node for one test file: a network namespace, a directory, a cgroup parent, and the engine in a process that can be
 * killed.
 */
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import type { ContainerCreateRequest, ContainerInspect } from '../../../src/shared/api-types/containers.ts'
import { endStrays, removeCgroups } from '../../kit/strays.ts'
import { removeMountsBelow } from '../../kit/mounts.ts'
import { unframe } from '../../kit/unframe.ts'

export interface Reply {
  readonly status: number
  readonly body: Buffer
  readonly json: <T>() => T
}

export class NodeUnderTest {
  readonly directory = mkdtempSync('/tmp/essaim-engine-')
  readonly namespace = `essaimengine${process.pid}`
  readonly cgroup = `/essaim-engine-test-${process.pid}`
  #process: ChildProcess | undefined

  get socket(): string {
    return join(this.directory, 'api.sock')
  }

  async up(): Promise<void> {
    execFileSync('ip', ['netns', 'add', this.namespace])
    execFileSync('ip', ['netns', 'exec', this.namespace, 'ip', 'link', 'set', 'lo', 'up'])
    await this.start()
    await this.#importBusybox()
  }

  async start(): Promise<void> {
    rmSync(this.socket, { force: true })
    // `ip netns exec` would hide the cgroup mounts.
    this.#process = spawn(
      'nsenter',
      [
        `--net=/run/netns/${this.namespace}`,
        process.execPath,
        join(import.meta.dirname, 'engine-process.ts'),
        this.directory,
        this.socket,
      ],
      {
        stdio: ['ignore', 'pipe', 'inherit'],
        env: { ...process.env, ESSAIM_CGROUP: this.cgroup },
      },
    )
    const output = this.#process.stdout
    if (output === null) throw new Error('the engine has no output')
    await Promise.race([
      once(output, 'data'),
      once(this.#process, 'exit').then(() => {
        throw new Error('the engine ended before it was ready')
      }),
    ])
  }

  /** Returns the children that the engine has not reaped. */
  zombies(): readonly string[] {
    return readdirSync('/proc').filter((entry) => {
      if (!/^\d+$/.test(entry)) return false
      try {
        const [state, parent] = readFileSync(`/proc/${entry}/stat`, 'utf8')
          .replace(/^.*\) /, '')
          .split(' ')
        return state === 'Z' && Number(parent) === this.#process?.pid
      } catch {
        return false
      }
    })
  }

  /** Resolves when the process is gone. */
  signal(name: 'SIGSTOP' | 'SIGCONT'): void {
    this.#process?.kill(name)
  }

  async end(signal: 'SIGKILL' | 'SIGTERM'): Promise<void> {
    const child = this.#process
    this.#process = undefined
    if (!child || child.exitCode !== null || child.signalCode !== null) return
    const gone = once(child, 'exit')
    child.kill(signal)
    await gone
  }

  async #importBusybox(): Promise<void> {
    const tree = join(this.directory, 'tree')
    mkdirSync(join(tree, 'bin'), { recursive: true })
    mkdirSync(join(tree, 'etc'))
    mkdirSync(join(tree, 'tmp'))
    copyFileSync('/bin/busybox', join(tree, 'bin/busybox'))
    for (const name of [
      'sh',
      'true',
      'false',
      'sleep',
      'cat',
      'echo',
      'id',
      'ls',
      'head',
      'tail',
      'grep',
      'wc',
      'touch',
      'hostname',
      'pwd',
      'tty',
      'env',
    ])
      symlinkSync('busybox', join(tree, 'bin', name))
    writeFileSync(join(tree, 'etc/passwd'), 'root:x:0:0::/root:/bin/sh\nweb:x:33:33::/srv:/bin/sh\n')
    writeFileSync(join(tree, 'etc/group'), 'root:x:0:\nweb:x:33:\nlog:x:50:web\n')
    const archive = execFileSync('tar', ['-C', tree, '-c', '.'], { maxBuffer: 64 << 20 })
    const reply = await this.call('POST', '/images/create?repo=busybox&tag=latest', archive, 'application/x-tar')
    if (reply.status !== 200) throw new Error(reply.body.toString())
  }

  call(method: string, path: string, body?: unknown, type = 'application/json'): Promise<Reply> {
    const data = body === undefined ? undefined : Buffer.isBuffer(body) ? body : Buffer.from(JSON.stringify(body))
    return new Promise((resolve, reject) => {
      const sent = request(
        {
          socketPath: this.socket,
          method,
          path: `/v1.50${path}`,
          agent: false,
          headers: data ? { 'Content-Type': type, 'Content-Length': data.length } : {},
        },
        (response) => {
          const chunks: Buffer[] = []
          response.on('data', (chunk: Buffer) => chunks.push(chunk))
          response.on('end', () => {
            const whole = Buffer.concat(chunks)
            resolve({ status: response.statusCode ?? 0, body: whole, json: <T>() => parse<T>(whole) })
          })
          response.on('error', reject)
        },
      )
      sent.on('error', reject)
      sent.end(data)
    })
  }

  async create(create: ContainerCreateRequest, name?: string): Promise<string> {
    const reply = await this.call('POST', `/containers/create${name ? `?name=${name}` : ''}`, {
      Image: 'busybox',
      ...create,
      HostConfig: { NetworkMode: 'none', ...create.HostConfig },
    })
    if (reply.status !== 201) throw new Error(reply.body.toString())
    return reply.json<{ Id: string }>().Id
  }

  async startContainer(id: string): Promise<void> {
    const reply = await this.call('POST', `/containers/${id}/start`)
    if (reply.status !== 204) throw new Error(reply.body.toString())
  }

  async wait(id: string): Promise<number> {
    return (await this.call('POST', `/containers/${id}/wait`)).json<{ StatusCode: number }>().StatusCode
  }

  /** Runs a container until it ends. @returns its exit code and output */
  async run(
    create: ContainerCreateRequest,
  ): Promise<{ readonly id: string; readonly code: number; readonly stdout: string; readonly stderr: string }> {
    const id = await this.create(create)
    await this.startContainer(id)
    const code = await this.wait(id)
    return { id, code, ...(await this.output(id)) }
  }

  async output(id: string): Promise<{ readonly stdout: string; readonly stderr: string }> {
    const { body } = await this.call('GET', `/containers/${id}/logs?stdout=1&stderr=1`)
    return unframe(body)
  }

  async inspect(id: string): Promise<ContainerInspect> {
    return (await this.call('GET', `/containers/${id}/json`)).json<ContainerInspect>()
  }

  async exec(
    id: string,
    command: readonly string[],
    user = '',
  ): Promise<{ readonly code: number; readonly stdout: string; readonly stderr: string }> {
    const created = await this.call('POST', `/containers/${id}/exec`, {
      Cmd: command,
      User: user,
      AttachStdout: true,
      AttachStderr: true,
    })
    if (created.status !== 201) throw new Error(created.body.toString())
    const execId = created.json<{ Id: string }>().Id
    const { body } = await this.call('POST', `/exec/${execId}/start`, {})
    const { ExitCode } = (await this.call('GET', `/exec/${execId}/json`)).json<{ ExitCode: number }>()
    return { code: ExitCode, ...unframe(body) }
  }

  async removeAll(): Promise<void> {
    const containers = (await this.call('GET', '/containers/json?all=1')).json<{ Id: string }[]>()
    for (const { Id } of containers) await this.call('DELETE', `/containers/${Id}?force=1&v=1`)
  }

  /** Returns the resources of containers that still exist on this node. */
  remains(): readonly string[] {
    const mounts = readFileSync('/proc/self/mountinfo', 'utf8')
      .split('\n')
      .filter((line) => line.includes(`${this.directory}/`))
    const directories = [
      'data/containers',
      'exec/containers',
      'exec/exits',
      'exec/runtime/crun',
      'exec/net/netns',
      'data/overlay2/containers',
    ].flatMap((name) => {
      const path = join(this.directory, name)
      return existsSync(path)
        ? readdirSync(path)
            .filter((entry) => !entry.startsWith('.'))
            .map((entry) => join(name, entry))
        : []
    })
    const cgroups = readdirSync('/sys/fs/cgroup').flatMap((controller) => {
      const path = join('/sys/fs/cgroup', controller, this.cgroup)
      return existsSync(path)
        ? readdirSync(path, { withFileTypes: true })
            .filter((entry) => entry.isDirectory() && entry.name !== 'conmon')
            .map((entry) => join(path, entry.name))
        : []
    })
    return [...mounts, ...directories, ...cgroups]
  }

  /** Removes everything, also after a failed test. */
  async down(): Promise<void> {
    try {
      if (!this.#process) await this.start()
      await this.removeAll()
    } finally {
      await this.end('SIGTERM')
      endStrays(this.directory)
      await removeCgroups(this.cgroup)
      removeMountsBelow(this.directory)
      execFileSync('ip', ['netns', 'delete', this.namespace])
      rmSync(this.directory, { recursive: true, force: true })
    }
  }
}

function parse<T>(body: Buffer): T {
  return JSON.parse(body.toString('utf8')) as T
}
