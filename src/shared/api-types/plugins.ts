/** Engine API: managed plugins. */

/** Something that `docker plugin set` can change. `Settable` lists its changeable fields. */
export interface PluginSetting {
  readonly Name: string
  readonly Description: string
  readonly Settable: readonly string[]
}

export interface PluginMount extends PluginSetting {
  readonly Source: string | null
  readonly Destination: string
  readonly Type: string
  readonly Options: readonly string[]
}

export interface PluginDevice extends PluginSetting {
  readonly Path: string | null
}

/** A plugin's config.json. */
export interface PluginConfig {
  readonly Args: PluginSetting & { readonly Value: readonly string[] }
  readonly Description: string
  readonly Documentation: string
  readonly Entrypoint: readonly string[]
  readonly Env: readonly (PluginSetting & { readonly Value: string | null })[]
  /** Types have the form `docker.volumedriver/1.0`. */
  readonly Interface: { readonly Socket: string; readonly Types: readonly string[] }
  readonly IpcHost: boolean
  readonly Linux: {
    readonly AllowAllDevices: boolean
    readonly Capabilities: readonly string[]
    readonly Devices: readonly PluginDevice[]
  }
  readonly Mounts: readonly PluginMount[]
  readonly Network: { readonly Type: string }
  readonly PidHost: boolean
  /** A directory in the plugin. The plugin's mounts below it are also visible on the host. */
  readonly PropagatedMount: string
  readonly User: { readonly UID: number; readonly GID: number }
  readonly WorkDir: string
  readonly rootfs: { readonly type: string; readonly diff_ids: readonly string[] }
}

export interface PluginSettings {
  readonly Args: readonly string[]
  readonly Devices: readonly PluginDevice[]
  readonly Env: readonly string[]
  readonly Mounts: readonly PluginMount[]
}

export interface Plugin {
  readonly Config: PluginConfig
  readonly Enabled: boolean
  readonly Id: string
  readonly Name: string
  /** Where the plugin was pulled from. */
  readonly PluginReference?: string
  readonly Settings: PluginSettings
}

export interface PluginPrivilege {
  readonly Name: string
  readonly Description: string
  readonly Value: readonly string[]
}
