/** Connects this node's plugins to the rest of the daemon: events, volumes and the node's description. */
import type { EngineDescription_Plugin } from '../../../proto/gen/objects.ts'
import { untilAborted } from '../../shared/base/lifecycle.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import type { NetworkDefinition } from '../../overlay/contract.ts'
import {
  GlobalDrivers,
  ManagedPlugins,
  PluginAuthorization,
  PluginCatalog,
  type ManagedPluginOptions,
} from '../../engine/plugins/index.ts'
import type { Volumes } from '../../runtime/volume/index.ts'
import type { EventBus } from '../events/event-bus.ts'

export interface NodePluginOptions extends Omit<ManagedPluginOptions, 'usersOf' | 'onEvent'> {
  readonly bus: EventBus
  volumes(): Volumes
  networks(): readonly NetworkDefinition[]
  /** Returns the names of `--authorization-plugin`. */
  authorizers(): readonly string[]
  /** Called when `described` has changed. */
  onChange(): void
}

export class NodePlugins {
  readonly managed: ManagedPlugins
  readonly catalog: PluginCatalog
  readonly globalDrivers: GlobalDrivers
  readonly authorization: PluginAuthorization
  readonly #options: NodePluginOptions
  readonly #loops: readonly ReconcileLoop[]
  #reported = '[]'

  constructor(options: NodePluginOptions) {
    this.#options = options
    this.managed = new ManagedPlugins({
      ...options,
      usersOf: (name) => this.#usersOf(name),
      onEvent: (action, { id, name }) => {
        if (action === 'enable' || action === 'disable') this.authorization.setEnabled(name, action === 'enable')
        options.bus.emit('plugin', action, id, { name })
        this.#maybeReport()
      },
    })
    this.catalog = new PluginCatalog(this.managed, options.clock)
    this.globalDrivers = new GlobalDrivers(this.catalog)
    this.authorization = new PluginAuthorization(this.catalog, options.authorizers)
    this.#loops = [
      new ReconcileLoop(options, {
        part: 'search for plugins',
        failed: 'cannot list socket plugins',
        round: (signal) => untilAborted(this.catalog.scan(), signal).then(() => this.#maybeReport()),
      }),
      new ReconcileLoop(options, {
        part: 'release of plugin volumes',
        failed: 'a plugin still holds a volume that no container uses',
        round: (signal) => untilAborted(options.volumes().releaseUnused(), signal),
      }),
    ]
  }

  /**
   * Waits for the authorization plugins and starts the loops. Start the engine first: it reports which volumes are in
   * use, and socket plugins may run in its containers.
   */
  async follow(): Promise<void> {
    await this.authorization.start()
    for (const loop of this.#loops) loop.kick()
  }

  async stop(options: { readonly withMachine: boolean }): Promise<void> {
    await Promise.all(this.#loops.map((loop) => loop.stop()))
    await this.managed.stop(options)
  }

  /** Returns the plugins for the node's description. The scheduler places tasks where their drivers are. */
  described(): readonly EngineDescription_Plugin[] {
    return [
      ...this.catalog.names('volumedriver').map((name) => ({ type: 'Volume', name })),
      ...this.catalog.names('networkdriver').map((name) => ({ type: 'Network', name })),
    ]
  }

  #maybeReport(): void {
    const described = JSON.stringify(this.described())
    if (described !== this.#reported) this.#options.onChange()
    this.#reported = described
  }

  #usersOf(name: string): readonly string[] {
    const volumes = this.#options.volumes().storedWith(name)
    const networks = this.#options
      .networks()
      .filter(({ plugin, ipam }) => [plugin, `${plugin ?? ''}:latest`, ipam?.driver].includes(name))
    return [...volumes.map((volume) => `volume ${volume}`), ...networks.map((network) => `network ${network.name}`)]
  }
}
