/** Runs manager processes from dist/ on loopback, with mutual TLS and logs on disk. It starts no agents. */
import { execFile, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readdirSync, readFileSync } from 'node:fs'
import { readFile, rm } from 'node:fs/promises'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import type { Client } from '@grpc/grpc-js'
import { ControlService } from '../../../proto/gen/control.ts'
import { LocalManagerService, ManagerPhase, type ManagerMetrics, type ManagerState } from '../../../proto/gen/local.ts'
import { ClusterSpec, NodeAvailability, type Cluster } from '../../../proto/gen/objects.ts'
import {
  encodeSpec,
  writeManagerConfiguration,
  type ManagerConfiguration,
} from '../../../src/daemon/manager/configuration.ts'
import { MANAGER_NODE_FLAGS } from '../../../src/daemon/manager/launch.ts'
import { CertificateFiles, requestFirstCertificate } from '../../../src/manager/ca/index.ts'
import {
  callUnary,
  openLocalChannel,
  openManagerChannel,
  type NodeCredentials,
} from '../../../src/manager/rpc/index.ts'

const run = promisify(execFile)
const PROGRAM = join(import.meta.dirname, '../../../dist/manager.js')
const CALL = { timeoutMs: 30_000 }
/** A manager with a large store needs a long time to read it. */
const START_LIMIT_MS = 300_000
const HOST = '127.0.0.1'

export class ManagerProcesses implements AsyncDisposable {
  readonly #directory: string
  readonly #processes: ManagerProcess[] = []

  private constructor(directory: string) {
    this.#directory = directory
  }

  /** Starts a cluster of `count` managers. Their state is in `directory`, which the caller removes. */
  static async start(directory: string, count: number): Promise<ManagerProcesses> {
    const managers = new ManagerProcesses(directory)
    try {
      for (let at = 0; at < count; at += 1) await managers.#add()
    } catch (error) {
      await managers[Symbol.asyncDispose]()
      throw error
    }
    return managers
  }

  async #add(): Promise<void> {
    const place = new ManagerProcess(
      join(this.#directory, `m${this.#processes.length + 1}`),
      await freePort(),
      await freePort(),
    )
    const [first] = this.#processes
    if (first === undefined) {
      const spec = encodeSpec(ClusterSpec.fromPartial({ heartbeatPeriodNs: 5e9 }))
      await place.configure({
        kind: 'bootstrap',
        specBase64: spec,
        defaultAddressPool: ['10.0.0.0/8'],
        subnetSize: 24,
        dataPathPort: 4789,
        availability: NodeAvailability.DRAIN,
      })
    } else {
      const token = (await this.cluster()).rootCa?.joinTokens?.manager ?? ''
      const attempt = { addresses: [first.address], token, availability: NodeAvailability.DRAIN, nowMs: Date.now() }
      const { credentials } = await requestFirstCertificate(attempt)
      await new CertificateFiles(place.certificatesDir).write(credentials)
      await place.configure({ kind: 'join', managers: [first.address] })
    }
    this.#processes.push(place)
    await place.start()
  }

  get addresses(): readonly string[] {
    return this.#processes.map(({ address }) => address)
  }

  get pids(): readonly number[] {
    return this.#processes.map(({ pid }) => pid)
  }

  /** The manager that started first. It is the leader, unless there was an election. */
  get first(): ManagerProcess {
    const [first] = this.#processes
    if (first === undefined) throw new Error('there is no manager')
    return first
  }

  cluster(): Promise<Cluster> {
    return callUnary(this.first.local, ControlService.getCluster, { reference: '' }, CALL)
  }

  /** Returns the user and system time of all managers so far, in seconds. */
  cpuSeconds(): number {
    return this.pids.reduce((sum, pid) => sum + cpuSecondsOf(pid), 0)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const process of this.#processes) await process.kill()
  }
}

export class ManagerProcess {
  readonly address: string
  readonly certificatesDir: string
  readonly #stateDir: string
  readonly #ports: { readonly control: number; readonly raft: number }
  readonly #socketPath: string
  readonly #stallsFile: string
  #child: ChildProcess | undefined
  #local: Client | undefined

  constructor(stateDir: string, controlPort: number, raftPort: number) {
    this.#stateDir = stateDir
    this.certificatesDir = join(stateDir, 'certificates')
    this.address = `${HOST}:${controlPort}`
    this.#ports = { control: controlPort, raft: raftPort }
    this.#socketPath = join(stateDir, 'manager.sock')
    this.#stallsFile = join(stateDir, 'stalls')
    mkdirSync(stateDir, { recursive: true })
  }

  async configure(start: ManagerConfiguration['start']): Promise<void> {
    await writeManagerConfiguration({
      stateDir: this.#stateDir,
      socketPath: this.#socketPath,
      pidFile: join(this.#stateDir, 'manager.pid'),
      logLevel: 'warn',
      listen: { host: HOST, port: this.#ports.control },
      advertiseAddress: this.address,
      raftPort: this.#ports.raft,
      start,
    })
  }

  get pid(): number {
    return this.#child?.pid ?? 0
  }

  /** A channel to this manager's local socket. */
  get local(): Client {
    this.#local ??= openLocalChannel(this.#socketPath)
    return this.#local
  }

  /** Returns the manager's certificate and key. */
  async credentials(): Promise<NodeCredentials> {
    const credentials = await new CertificateFiles(this.certificatesDir).read()
    if (credentials === undefined) throw new Error('this manager has no certificate')
    return credentials
  }

  /** Opens a new channel to the manager's TCP port, with mutual TLS. */
  async channel(): Promise<Client> {
    return openManagerChannel(this.address, await this.credentials())
  }

  /** Starts the process, and waits until it serves calls. */
  async start(): Promise<void> {
    const file = join(this.#stateDir, 'manager.json')
    const flags = [...MANAGER_NODE_FLAGS, '--import', join(import.meta.dirname, 'stall-watch.ts')]
    this.#child = spawn(process.execPath, [...flags, PROGRAM, '--config', file], {
      stdio: ['ignore', 'inherit', 'inherit'],
      env: { ...process.env, ESSAIM_STALLS: this.#stallsFile },
    })
    const deadline = Date.now() + START_LIMIT_MS
    for (;;) {
      const state = await this.state().catch(() => undefined)
      if (state?.phase === ManagerPhase.RUNNING) return
      if (state?.phase === ManagerPhase.FAILED) throw new Error(`a manager does not start: ${state.error}`)
      if (this.#child.exitCode !== null || Date.now() > deadline) throw new Error('a manager does not start')
      await sleep(20)
    }
  }

  state(): Promise<ManagerState> {
    return callUnary(this.local, LocalManagerService.getState, {}, CALL)
  }

  metrics(): Promise<ManagerMetrics> {
    return callUnary(this.local, LocalManagerService.getMetrics, {}, CALL)
  }

  /** Returns the longest stall of the event loop since the previous call, in milliseconds. The first call returns 0. */
  async longestStallMs(): Promise<number> {
    this.#child?.kill('SIGUSR2')
    for (;;) {
      const text = await readFile(this.#stallsFile, 'utf8').catch(() => undefined)
      if (text !== undefined) {
        await rm(this.#stallsFile)
        return Number(text)
      }
      await sleep(20)
    }
  }

  /** Takes a backup, and returns its size in bytes. */
  async takeBackup(): Promise<number> {
    const { stdout } = await run(process.execPath, [join(import.meta.dirname, 'backup-reader.ts'), this.#socketPath])
    return Number(stdout)
  }

  async kill(): Promise<void> {
    this.#local?.close()
    this.#local = undefined
    const child = this.#child
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return
    child.kill('SIGKILL')
    await once(child, 'exit')
  }
}

/** Returns a TCP port that is free at the moment. */
export async function freePort(): Promise<number> {
  const server = createServer().listen(0, HOST)
  await once(server, 'listening')
  const address = server.address()
  server.close()
  await once(server, 'close')
  return typeof address === 'object' && address !== null ? address.port : 0
}

const TICKS_PER_SECOND = 100

/** Returns the user and system time of a process and its threads so far, in seconds. */
export function cpuSecondsOf(pid: number): number {
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8')
    .replace(/^.*\) /s, '')
    .split(' ')
  return (Number(fields[11]) + Number(fields[12])) / TICKS_PER_SECOND
}

/** Returns the CPU time of a process's current threads. `cpuSecondsOf` counts only in steps of 10 ms. */
export function preciseCpuMsOf(pid: number): number {
  const counters = readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}/schedstat`)
  return counters.reduce((sum, file) => sum + parseInt(readFileSync(file, 'utf8')), 0) / 1e6
}
