/** Decides which drivers are plugins, and whether a node has a plugin. Managers and nodes use the same rules. */

const NETWORK_DRIVERS: readonly string[] = ['', 'bridge', 'host', 'ipvlan', 'macvlan', 'null', 'overlay']

/** Returns the name of a network's driver if it is a plugin. */
export const networkPluginOf = (driver = ''): string | undefined =>
  NETWORK_DRIVERS.includes(driver) ? undefined : driver

/** Returns the name of an IPAM driver if it is not the built-in one. */
export const ipamPluginOf = (driver = ''): string | undefined => (['', 'default'].includes(driver) ? undefined : driver)

/** Returns whether the plugins of a node's description include a driver. Users may leave out the tag `latest`. */
export function hasPlugin(
  plugins: readonly { readonly type: string; readonly name: string }[] | undefined,
  type: 'Volume' | 'Network',
  driver: string,
): boolean {
  return plugins?.some((each) => each.type === type && [driver, `${driver}:latest`].includes(each.name)) ?? false
}
