/** Finds managed plugins and socket plugins by name or capability. */
import { sleep, type Clock } from '../base/clock.ts'
import { hasCode, notFound } from '../base/errors.ts'
import { callPlugin, type Call, type PluginAddress } from './call.ts'
import { list, object, text } from './shape.ts'
import { addressIn, findPluginFile, socketPluginNames, type PluginFile } from './socket-plugins.ts'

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

export class PluginDirectory {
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
