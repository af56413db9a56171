/**
 * Makes the hosts pull and remove an image in a loop, from Debian's registry on their network.
 *
 * The image resembles that of a Node service: about 60 MB compressed and 170 MB unpacked. One of its three layers is a
 * single program, and the others have thousands of small files.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { ROOT, eventually, type TestCluster, type TestHost } from '../../kit/cluster.ts'

const PORT = 5000
/** Pause after a failed pull. */
const RETRY_MS = 200
const LAYERS = [
  ['node', 'node_modules/node/bin'],
  ['compiler', 'node_modules/typescript'],
  ['types', 'node_modules/@types'],
] as const

/** Returns the flags that essaimd needs, because the registry uses plain HTTP. */
export const registryFlags = (prefix: string): readonly string[] => ['--insecure-registry', `${prefix}.1:${PORT}`]

export class PullLoad implements AsyncDisposable {
  /** Number of complete pulls. */
  count = 0
  readonly #image: string
  readonly #registry: ChildProcess
  readonly #directory: string
  #running: Promise<unknown> = Promise.resolve()
  #stopping = false

  private constructor(image: string, registry: ChildProcess, directory: string) {
    this.#image = image
    this.#registry = registry
    this.#directory = directory
  }

  static async start(cluster: TestCluster): Promise<PullLoad> {
    const { gateway } = cluster.network
    const directory = mkdtempSync(join(tmpdir(), 'essaim-registry-'))
    const configuration = join(directory, 'registry.yml')
    writeFileSync(
      configuration,
      `version: 0.1\nlog: { level: error, accesslog: { disabled: true } }\nstorage: { filesystem: { rootdirectory: ${directory}/data } }\nhttp: { addr: ${gateway}:${PORT} }\n`,
    )
    const [file, ...args] = cluster.network.enterOutside(['docker-registry', 'serve', configuration])
    const load = new PullLoad(`${gateway}:${PORT}/service:1`, spawn(file, args, { stdio: 'ignore' }), directory)
    try {
      await eventually('the registry', () => cluster.curl(`http://${gateway}:${PORT}/v2/`))
      await load.#fill(cluster.hosts[0])
      load.#running = Promise.all(cluster.hosts.map((host) => load.#pull(host)))
      return load
    } catch (error) {
      await load[Symbol.asyncDispose]()
      throw error
    }
  }

  async #fill(host: TestHost | undefined): Promise<void> {
    const context = join(this.#directory, 'context')
    mkdirSync(context)
    for (const [name, from] of LAYERS) cpSync(join(ROOT, from), join(context, name), { recursive: true })
    writeFileSync(
      join(context, 'Dockerfile'),
      `FROM scratch\n${LAYERS.map(([name]) => `COPY ${name} /${name}\n`).join('')}`,
    )
    await host?.docker('build', '--quiet', '--tag', this.#image, context)
    await host?.docker('push', '--quiet', this.#image)
    await host?.docker('image', 'rm', this.#image)
    rmSync(context, { recursive: true })
  }

  async #pull(host: TestHost): Promise<void> {
    while (!this.#stopping) {
      try {
        const { status, body } = await host.api('POST', `/images/create?fromImage=${encodeURIComponent(this.#image)}`)
        const isWhole = status === 200 && !JSON.stringify(body).includes('errorDetail')
        if (isWhole) this.count += 1
        else await delay(RETRY_MS)
        await host.api('DELETE', `/images/${this.#image}?force=1`)
      } catch {
        // The host failed during the pull.
        await delay(RETRY_MS)
      }
    }
  }

  /** Waits for the pulls in progress, so no host may be frozen. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopping = true
    await this.#running
    this.#registry.kill('SIGKILL')
    rmSync(this.#directory, { recursive: true, force: true })
  }
}
