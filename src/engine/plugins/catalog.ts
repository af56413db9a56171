/** Finds managed plugins and socket plugins by name or capability. */
import { join } from 'node:path'
import { readFileSync, statSync } from 'node:fs'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { hasCode, invalidArgument, notFound } from '../../shared/base/errors.ts'
import { listIfPresent, pathExists } from '../../shared/base/read-state.ts'
import { callPlugin, type Call, type PluginAddress } from './call.ts'
import { flag, list, object, parseJson, text } from './shape.ts'

/** Time for a plugin that is starting, as in Docker. After it, the call fails. */
const RETRY_FOR_MS = 15_000
const RETRY_MS = 200
const ACTIVATE = { method: 'Plugin.Activate', reply: object({ Implements: list(text) }), timeoutMs: 5_000 }

export type Capability = 'volumedriver' | 'networkdriver' | 'ipamdriver' | 'authz'

export interface ActivePlugin {
  /** The name of a managed plugin includes its tag. */
  readonly name: string
  /** In lower case. */
  readonly capabilities: readonly string[]
  readonly address: PluginAddress
  /** Returns where the host finds a path of the plugin. No link may lead out of `root`. */
  locate(path: string): { readonly root: string; readonly path: string }
}

export interface EnabledPlugins {
  /** @throws if the plugin is installed, but disabled */
  active(name: string): ActivePlugin | undefined
  allActive(): readonly ActivePlugin[]
}

export class PluginCatalog {
  readonly #managed: EnabledPlugins
  readonly #clock: Clock
  /** A socket plugin is asked once what it implements. One entry per file. */
  readonly #handshakes = new Map<string, { readonly version: string; readonly plugin: Promise<ActivePlugin> }>()
  #socketPlugins: readonly ActivePlugin[] = []

  constructor(managed: EnabledPlugins, clock: Clock) {
    this.#managed = managed
    this.#clock = clock
  }

  /** @throws not-found `plugin-not-found`, `plugin-incapable`; `plugin-disabled`; the errors of `callPlugin` */
  async find(capability: Capability, name: string): Promise<ActivePlugin> {
    const plugin = this.#managed.active(name) ?? (await this.#socketPlugin(name))
    if (plugin.capabilities.includes(capability)) return plugin
    throw notFound('plugin-incapable', `plugin "${name}" does not implement ${capability}`)
  }

  isManaged(name: string): boolean {
    return this.#managed.active(name) !== undefined
  }

  /** Calls a plugin that should exist, and waits for it if it is starting. No call is delivered twice. */
  call<T>(capability: Capability, name: string, call: Call<T>): Promise<T> {
    return this.withRetries(async () => await callPlugin((await this.find(capability, name)).address, call))
  }

  /** Repeats an attempt while its plugin is missing or accepts no connection. */
  async withRetries<T>(attempt: () => Promise<T>): Promise<T> {
    const limitMs = this.#clock.monotonicMs() + RETRY_FOR_MS
    for (;;) {
      try {
        return await attempt()
      } catch (error) {
        const isAbsent = hasCode(error, 'plugin-down') || hasCode(error, 'plugin-not-found')
        if (!isAbsent || this.#clock.monotonicMs() > limitMs) throw error
      }
      await sleep(this.#clock, RETRY_MS)
    }
  }

  /** Looks for socket plugins. Those that fail the handshake are left out. */
  async scan(): Promise<void> {
    // eslint-disable-next-line essaim/no-discarded-errors -- each use repeats the handshake, and reports its error
    const found = await Promise.all(socketPluginNames().map((name) => this.#socketPlugin(name).catch(() => [])))
    this.#socketPlugins = found.flat()
  }

  /** Returns the enabled managed plugins, and the socket plugins of the last scan. */
  all(capability: Capability): readonly ActivePlugin[] {
    return [...this.#managed.allActive(), ...this.#socketPlugins].filter(({ capabilities }) =>
      capabilities.includes(capability),
    )
  }

  names(capability: Capability): readonly string[] {
    return this.all(capability).map(({ name }) => name)
  }

  async #socketPlugin(name: string): Promise<ActivePlugin> {
    const file = findPluginFile(name)
    try {
      if (!file) throw notFound('plugin-not-found', `plugin "${name}" not found`)
      const known = this.#handshakes.get(name)
      const plugin = known?.version === file.version ? known.plugin : activate(name, file)
      this.#handshakes.set(name, { version: file.version, plugin })
      return await plugin
    } catch (error) {
      this.#handshakes.delete(name)
      throw error
    }
  }
}

async function activate(name: string, file: PluginFile): Promise<ActivePlugin> {
  const address = addressIn(file)
  const capabilities = (await callPlugin(address, ACTIVATE)).Implements.map((each) => each.toLowerCase())
  return { name, capabilities, address, locate: (path) => ({ root: '/', path }) }
}

/**
 * Directories with the sockets or addresses of socket plugins. They are Docker's directories, because plugins have
 * these paths built in. Earlier rows win.
 */
const PLUGIN_DIRECTORIES = [
  { directory: '/run/docker/plugins', endings: ['.sock'] },
  { directory: '/etc/docker/plugins', endings: ['.spec', '.json'] },
  { directory: '/usr/lib/docker/plugins', endings: ['.spec', '.json'] },
]
/** Names come from clients and become parts of paths. */
const NAME = /^\w[\w.-]{0,199}$/
const TLS_CONFIG = object({ InsecureSkipVerify: flag, CAFile: text, CertFile: text, KeyFile: text })

interface PluginFile {
  readonly path: string
  /** Changes when the file is replaced, for example because the plugin has started again. */
  readonly version: string
}

function socketPluginNames(): readonly string[] {
  const entries = PLUGIN_DIRECTORIES.flatMap(({ directory }) => listIfPresent(directory))
  return [...new Set(entries.map((entry) => entry.replace(/\.(sock|spec|json)$/, '')))].filter(findPluginFile)
}

function findPluginFile(name: string): PluginFile | undefined {
  if (!NAME.test(name)) return undefined
  const path = PLUGIN_DIRECTORIES.flatMap(({ directory, endings }) =>
    endings.flatMap((ending) => [join(directory, name + ending), join(directory, name, name + ending)]),
  ).find(pathExists)
  return path === undefined
    ? undefined
    : { path, version: `${path} ${statSync(path, { throwIfNoEntry: false })?.ctimeMs ?? 0}` }
}

/** @throws invalid-argument `bad-plugin-address`, `bad-plugin-json` */
export function addressIn({ path }: PluginFile): PluginAddress {
  if (path.endsWith('.sock')) return { root: '/', socket: path }
  const content = readFileSync(path, 'utf8').trim()
  const json = path.endsWith('.json') ? content : JSON.stringify({ Addr: content })
  const { Addr, TLSConfig } = parseJson(json, object({ Addr: text, TLSConfig: TLS_CONFIG }), path)
  if (Addr.startsWith('unix://')) return { root: '/', socket: Addr.slice('unix://'.length) }
  const url = URL.parse(Addr.replace(/^tcp:/, 'http:'))
  if (url?.protocol !== 'http:' && url?.protocol !== 'https:')
    throw invalidArgument(
      'bad-plugin-address',
      `${path} must contain an address with unix://, tcp://, http:// or https://`,
    )
  const [ca, cert, key] = [TLSConfig.CAFile, TLSConfig.CertFile, TLSConfig.KeyFile].map((file) =>
    file === '' ? undefined : readFileSync(file),
  )
  return { url, tls: { ca, cert, key, rejectUnauthorized: !TLSConfig.InsecureSkipVerify } }
}
