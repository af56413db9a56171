/** The protocol of volume plugins. Source: https://docs.docker.com/engine/extend/plugins_volume/. */
import { failedPrecondition, hasCode, ignoreFailedRequest, messageOf, notFound } from '../../shared/base/errors.ts'
import type { ExternalVolume, VolumePlugins } from '../../runtime/volume/contract.ts'
import { callPlugin, type Call } from './call.ts'
import type { ActivePlugin, PluginCatalog } from './catalog.ts'
import { list, nothing, object, shownObject, text, type Shape } from './shape.ts'

/** Attaching a cloud disk takes a while. Docker has the same limit. */
const CHANGE_TIMEOUT_MS = 120_000
/** A plugin that hangs delays `docker volume ls`, and each new local volume, by this time. */
const QUERY_TIMEOUT_MS = 10_000
const VOLUME = object({ Name: text, Status: shownObject })

export function volumePlugins(catalog: PluginCatalog): VolumePlugins {
  const find = (driver: string): Promise<ActivePlugin> => catalog.find('volumedriver', driver)
  const change = <T>(driver: string, method: string, body: object, reply: Shape<T>): Promise<T> =>
    catalog.call('volumedriver', driver, {
      method: `VolumeDriver.${method}`,
      body,
      reply,
      timeoutMs: CHANGE_TIMEOUT_MS,
    })
  return {
    drivers: () => catalog.scan().then(() => catalog.names('volumedriver')),
    resolve: (driver) =>
      find(driver).then(
        ({ name }) => name,
        (error: unknown) => {
          throw notFound('no-such-volume-driver', `error looking up volume plugin ${driver}: ${messageOf(error)}`)
        },
      ),
    list: async (driver) => await listVolumes(await find(driver)),
    get: async (driver, name) => await getVolume(await find(driver), name),
    async provide(driver, name, options) {
      const existing = await catalog.withRetries(async () => await getVolume(await find(driver), name))
      if (existing) return existing
      await change(driver, 'Create', { Name: name, Opts: options }, nothing)
      return { name, driver, scope: await fetchScope(await find(driver)), status: {} }
    },
    remove: (driver, Name) => change(driver, 'Remove', { Name }, nothing),
    async mount(driver, Name, ID) {
      const { Mountpoint } = await change(driver, 'Mount', { Name, ID }, object({ Mountpoint: text }))
      // An empty path would give the container the root of the host.
      if (!Mountpoint.startsWith('/'))
        throw failedPrecondition('bad-mountpoint', 'VolumeDriver.Mount: Mountpoint must be an absolute path')
      return (await find(driver)).locate(Mountpoint)
    },
    unmount: (driver, Name, ID) => change(driver, 'Unmount', { Name, ID }, nothing),
  }
}

function query<T>({ address }: ActivePlugin, call: Call<T>): Promise<T> {
  return callPlugin(address, { ...call, timeoutMs: QUERY_TIMEOUT_MS })
}

async function listVolumes(plugin: ActivePlugin): Promise<readonly ExternalVolume[]> {
  const { Volumes } = await query(plugin, { method: 'VolumeDriver.List', reply: object({ Volumes: list(VOLUME) }) })
  const scope = await fetchScope(plugin)
  return Volumes.map(({ Name, Status }) => ({ name: Name, driver: plugin.name, scope, status: Status }))
}

/** Returns undefined if the plugin reports any error, because the protocol has no special one for a missing volume. */
async function getVolume(plugin: ActivePlugin, name: string): Promise<ExternalVolume | undefined> {
  try {
    const { Volume } = await query(plugin, {
      method: 'VolumeDriver.Get',
      body: { Name: name },
      reply: object({ Volume: VOLUME }),
    })
    return Volume.Name === ''
      ? undefined
      : { name, driver: plugin.name, scope: await fetchScope(plugin), status: Volume.Status }
  } catch (error) {
    if (hasCode(error, 'plugin-refused') || hasCode(error, 'plugin-method-unknown')) return undefined
    throw error
  }
}

/** Plugins need not implement this call. */
async function fetchScope(plugin: ActivePlugin): Promise<ExternalVolume['scope']> {
  const reply = object({ Capabilities: object({ Scope: text }) })
  const response = await query(plugin, { method: 'VolumeDriver.Capabilities', reply }).catch(ignoreFailedRequest)
  return response?.Capabilities.Scope.toLowerCase() === 'global' ? 'global' : 'local'
}
