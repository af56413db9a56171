/**
 * Reads a managed plugin's config.json, and derives its privileges and settings. Pure.
 * Source: https://docs.docker.com/engine/extend/config/.
 */
import { invalidArgument } from '../../../shared/base/errors.ts'
import type { PluginConfig, PluginPrivilege, PluginSetting, PluginSettings } from '../../../shared/api-types/plugins.ts'
import { count, flag, list, object, parseJson, text, textOrNull, type Shape } from '../shape.ts'

const texts = list(text)
const SETTING = { Name: text, Description: text, Settable: texts }
const CONFIG: Shape<PluginConfig> = object({
  Args: object({ ...SETTING, Value: texts }),
  Description: text,
  Documentation: text,
  Entrypoint: texts,
  Env: list(object({ ...SETTING, Value: textOrNull })),
  Interface: object({ Socket: text, Types: texts }),
  IpcHost: flag,
  Linux: object({
    AllowAllDevices: flag,
    Capabilities: texts,
    Devices: list(object({ ...SETTING, Path: textOrNull })),
  }),
  Mounts: list(object({ ...SETTING, Source: textOrNull, Destination: text, Type: text, Options: texts })),
  Network: object({ Type: text }),
  PidHost: flag,
  PropagatedMount: text,
  User: object({ UID: count, GID: count }),
  WorkDir: text,
  rootfs: object({ type: text, diff_ids: texts }),
})
/**
 * The allowed types of mounts. With other types, such as overlay, the mount's options can name paths of the host. The
 * user would not see those paths among the privileges to grant.
 */
const MOUNT_TYPES = ['bind', 'none', '', 'tmpfs']

/** @throws invalid-argument `bad-plugin-json` */
export function readConfig(json: string): PluginConfig {
  const config = parseJson(json, CONFIG, 'config')
  if (config.Mounts.some(({ Type }) => !MOUNT_TYPES.includes(Type)))
    throw invalidArgument('bad-plugin-json', 'config.Mounts[].Type must be bind or tmpfs')
  return config
}

/** Returns `volumedriver` for the type `docker.volumedriver/1.0`. */
export function capabilitiesOf(config: PluginConfig): readonly string[] {
  return config.Interface.Types.flatMap((type) => /^docker\.([^/]+)/.exec(type.toLowerCase())?.[1] ?? [])
}

/** Returns the privileges that a user must grant before the plugin is installed. Clients print these names. */
export function privilegesOf({ Network, IpcHost, PidHost, Mounts, Linux }: PluginConfig): readonly PluginPrivilege[] {
  const privilege = (
    Name: string,
    Description: string,
    ...values: readonly (string | boolean | null)[]
  ): PluginPrivilege => ({
    Name,
    Description,
    Value: values.filter((value) => value !== false && value !== null).map(String),
  })
  return [
    privilege(
      'network',
      'permissions to access a network',
      !['', 'null', 'bridge'].includes(Network.Type) && Network.Type,
    ),
    privilege('host ipc namespace', 'allow access to host ipc namespace', IpcHost),
    privilege('host pid namespace', 'allow access to host pid namespace', PidHost),
    ...Mounts.map(({ Source }) => privilege('mount', 'host path to mount', Source)),
    ...Linux.Devices.map(({ Path }) => privilege('device', 'host device to access', Path)),
    privilege('allow-all-devices', "allow 'rwm' access to all devices", Linux.AllowAllDevices),
    privilege('capabilities', 'list of additional capabilities required', ...Linux.Capabilities),
  ].filter(({ Value }) => Value.length > 0)
}

/**
 * Checks the privileges of a request. The registry may have changed the plugin since the user was asked.
 *
 * @throws invalid-argument `plugin-privileges`, `bad-plugin-json`
 */
export function requireGranted(config: PluginConfig, privileges: unknown): void {
  const granted = list(object({ Name: text, Value: texts }))(privileges, 'privileges')
  for (const { Name, Value } of privilegesOf(config)) {
    if (!granted.some((each) => each.Name === Name && Value.every((value) => each.Value.includes(value))))
      throw invalidArgument('plugin-privileges', `incorrect privileges: the plugin needs ${Name}: [${Value.join(' ')}]`)
  }
}

/** The values that the user has set, by `NAME.FIELD`. */
export type Choices = Readonly<Record<string, string>>

/** Returns each `NAME.FIELD` that can be set. */
function settableIn({ Env, Mounts, Linux, Args }: PluginConfig): readonly string[] {
  const having = (field: string, settings: readonly PluginSetting[]): string[] =>
    settings.filter(({ Settable }) => Settable.includes(field)).map(({ Name }) => `${Name}.${field}`)
  return [...having('value', [...Env, Args]), ...having('source', Mounts), ...having('path', Linux.Devices)]
}

/**
 * Reads the arguments of `docker plugin set`: `NAME[.FIELD]=VALUE`. Errors do not repeat values, which may be
 * passwords.
 *
 * @throws invalid-argument `bad-plugin-setting`, `bad-plugin-json`
 */
export function readChoices(config: PluginConfig, assignments: unknown): Choices {
  const settable = settableIn(config)
  return Object.fromEntries(
    texts(assignments, 'settings').map((assignment) => {
      const [key = '', value = ''] = assignment.split(/=(.*)/s)
      const name = settable.find((each) => key === each || key === each.slice(0, each.lastIndexOf('.')))
      if (name !== undefined) return [name, value]
      const allowed = settable.join(', ') || 'nothing'
      throw invalidArgument('bad-plugin-setting', `"${key}" is not settable: this plugin lets you set ${allowed}`)
    }),
  )
}

/** Applies the user's choices to the plugin's defaults. An upgrade keeps the choices and changes the defaults. */
export function settingsOf(config: PluginConfig, choices: Choices): PluginSettings {
  const chosen = ({ Name, Settable }: PluginSetting, field: string): string | undefined =>
    Settable.includes(field) ? choices[`${Name}.${field}`] : undefined
  return {
    Args:
      chosen(config.Args, 'value')
        ?.split(' ')
        .filter((word) => word !== '') ?? config.Args.Value,
    Devices: config.Linux.Devices.map((device) => ({ ...device, Path: chosen(device, 'path') ?? device.Path })),
    Env: config.Env.flatMap((variable) => {
      const value = chosen(variable, 'value') ?? variable.Value
      return value === null ? [] : [`${variable.Name}=${value}`]
    }),
    Mounts: config.Mounts.map((mount) => ({ ...mount, Source: chosen(mount, 'source') ?? mount.Source })),
  }
}
