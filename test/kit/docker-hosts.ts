/**
 * Machines with a real dockerd and sshd beside a test cluster, and a laptop from which `essaim migrate` reaches both.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Host } from '../../deploy/hosts/index.ts'
import { eventually, PRODUCT, runCommand, TestHost, type CommandResult, type TestCluster } from './cluster.ts'

/** dockerd responds only after it has restarted its containers. */
const START_TIMEOUT_MS = 300_000

/**
 * Starts dockerd on a host. `docker` and `api` of the result talk to it.
 *
 * @param more further keys for its daemon.json
 * @param prefix the directory whose `sbin` has dockerd, and whose `bin` has containerd
 */
export async function startDockerd(
  cluster: TestCluster,
  host: Host,
  more: object = {},
  prefix = '/usr',
): Promise<TestHost> {
  const engine = new TestHost(host, join(cluster.network.options.sharedRunDir, `${host.name}-docker.sock`), [])
  const config = join(host.stateDir, 'docker.json')
  const logFile = join(host.stateDir, 'dockerd.log')
  const settings = {
    'data-root': join(host.stateDir, 'docker'),
    'cgroup-parent': `${host.cgroup}/docker`,
    hosts: [`unix://${engine.socket}`, 'unix:///run/docker.sock'],
    ...more,
  }
  writeFileSync(config, JSON.stringify(settings))
  // No name server listens at this address, so lookups of registries fail immediately.
  writeFileSync(join(host.stateDir, 'etc/resolv.conf'), 'nameserver 127.0.0.1\n')
  const path = `PATH=${prefix}/sbin:${prefix}/bin:${process.env['PATH']}`
  const daemon = host.spawn(['env', path, 'dockerd', '--config-file', config], { logFile })
  await eventually(
    `dockerd on ${host.name}`,
    async () => {
      if (daemon.exitCode !== null) throw new Error(readFileSync(logFile, 'utf8').slice(-2_000))
      return engine.ping()
    },
    START_TIMEOUT_MS,
  )
  return engine
}

export const dockerVolume = ({ host }: TestHost, name: string): string =>
  join(host.stateDir, 'docker/volumes', name, '_data')

export class Laptop {
  readonly #cluster: TestCluster
  readonly #directory: string

  constructor(cluster: TestCluster) {
    this.#cluster = cluster
    this.#directory = join(cluster.network.options.stateDir, 'laptop')
    mkdirSync(this.#directory)
  }

  /** Starts sshd on the hosts. The first one has the name `old`. */
  async allowSsh(hosts: readonly Host[]): Promise<void> {
    const key = join(this.#directory, 'key')
    const config = join(this.#directory, 'ssh_config')
    await runCommand('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', key])
    const client = `IdentityFile ${key}\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\nKexAlgorithms curve25519-sha256`
    writeFileSync(config, `${client}\nHost old\nHostName ${hosts[0]?.address}\n`)
    writeFileSync(join(this.#directory, 'ssh'), `#!/bin/sh\nexec /usr/bin/ssh -F ${config} "$@"\n`, { mode: 0o755 })
    const options = [`HostKey=${key}`, `AuthorizedKeysFile=${key}.pub`, 'StrictModes=no', 'UsePAM=yes', 'PidFile=none']
    for (const host of hosts) {
      await host.run(['mkdir', '-p', '/run/sshd'])
      host.spawn(['/usr/sbin/sshd', '-D', '-e', '-f', '/dev/null', ...options.flatMap((each) => ['-o', each])], {
        logFile: join(host.stateDir, 'sshd.log'),
      })
      await eventually(`sshd on ${host.name}`, async () => (await host.run(['ss', '-Htln', 'sport = 22'])) !== '')
    }
  }

  /** Puts options in front of the laptop's key in the hosts' `authorized_keys`. */
  restrictKey(options: string): void {
    const file = join(this.#directory, 'key.pub')
    writeFileSync(file, `${options} ${readFileSync(file, 'utf8').replace(/^.*(?=ssh-ed25519)/, '')}`)
  }

  /**
   * Runs a command line against the cluster's first host, and shows its output.
   *
   * @param options.on the machine that runs it instead of the laptop
   * @param options.interrupt sends a signal to the command and its children once it has printed a text
   */
  async run(
    line: string,
    options: { readonly on?: Host; readonly interrupt?: readonly [RegExp, NodeJS.Signals] } = {},
  ): Promise<CommandResult> {
    const command = ['bash', '-c', `exec ${line}`]
    const [file, ...args] = options.on?.enter(command) ?? this.#cluster.network.enterOutside(command)
    const env = {
      ...process.env,
      PATH: `${this.#directory}:${PRODUCT}/bin:${process.env['PATH']}`,
      DOCKER_HOST: `unix://${this.#cluster.hosts[0]?.socket}`,
      DOCKER_CONFIG: '/nonexistent',
    }
    const child = spawn(file, args, { env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] })
    const output = { stdout: '', stderr: '' }
    const startedMs = performance.now()
    let { interrupt } = options
    console.log(`$ ${line}`)
    for (const name of ['stdout', 'stderr'] as const)
      child[name].on('data', (chunk: Buffer) => {
        output[name] += chunk.toString()
        console.log(`${((performance.now() - startedMs) / 1_000).toFixed(1)} s: ${chunk.toString().trimEnd()}`)
        if (interrupt?.[0].test(output.stdout) !== true) return
        process.kill(-child.pid!, interrupt[1])
        interrupt = undefined
      })
    const [status] = (await once(child, 'close')) as [number | null]
    return { status: status ?? 128, ...output }
  }

  async succeed(...parameters: Parameters<Laptop['run']>): Promise<string> {
    const { status, stdout, stderr } = await this.run(...parameters)
    assert.equal(status, 0, stderr)
    return stdout
  }
}
