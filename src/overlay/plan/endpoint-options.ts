/** Reads the driver options of an endpoint (`--network name=…,driver-opt=…`). */
import { invalidArgument } from '../../shared/base/errors.ts'

const INTERFACE_NAME = 'com.docker.network.endpoint.ifname'
const SYSCTLS = 'com.docker.network.endpoint.sysctls'

/** `all` and `default` would give the interface's settings to all interfaces. */
const RESERVED_NAMES = ['lo', 'all', 'default']

export interface EndpointOptions {
  /** Name of the interface in the container. Undefined if the user has not chosen one. */
  readonly interfaceName: string | undefined
  /** Each is the file `/proc/sys/<directory>/<interface>/<name>`. */
  readonly sysctls: readonly { readonly directory: string; readonly name: string; readonly value: string }[]
}

/**
 * Returns the options. As in Docker, unknown ones are ignored.
 *
 * @throws invalid-argument `bad-endpoint`
 */
export function endpointOptions(options: Readonly<Record<string, string>>): EndpointOptions {
  const { [INTERFACE_NAME]: name = '', [SYSCTLS]: sysctls = '' } = options
  if (name !== '' && (!/^\w[\w.-]{0,14}$/.test(name) || RESERVED_NAMES.includes(name)))
    throw invalidArgument(
      'bad-endpoint',
      `invalid ${INTERFACE_NAME} "${name}": up to 15 letters, digits, "_", "." and "-" are allowed, except ${RESERVED_NAMES.join(', ')}`,
    )
  return { interfaceName: name || undefined, sysctls: sysctls === '' ? [] : sysctls.split(',').map(parseSysctl) }
}

function parseSysctl(text: string): EndpointOptions['sysctls'][number] {
  // Docker's client converts the options of `--network` to lower case.
  const [, directory, name = '', value = ''] =
    /^(net\.(?:ipv4|ipv6|mpls)\.\w+)\.(?:IFNAME|ifname)\.(\w+)=(.+)$/.exec(text) ?? []
  if (directory === undefined)
    throw invalidArgument(
      'bad-endpoint',
      `unrecognised network interface sysctl '${text}'; represent 'net.X.Y.ethN.Z=V' as 'net.X.Y.IFNAME.Z=V', 'X' must be 'ipv4', 'ipv6' or 'mpls'`,
    )
  return { directory: directory.replaceAll('.', '/'), name, value }
}
