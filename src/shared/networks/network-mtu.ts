/** The MTU option of networks, which managers and nodes both check. */
import { invalidArgument } from '../base/errors.ts'

export const OPTION_MTU = 'com.docker.network.driver.mtu'

/** The kernel turns IPv6 off on a link with a smaller MTU (RFC 8200, section 5). */
export const IPV6_MIN_MTU = 1280

/** Checks the driver options of a network with IPv6. @throws invalid-argument `network-option-invalid` */
export function checkIpv6Mtu(options: Readonly<Record<string, string>>): void {
  const mtu = Number(options[OPTION_MTU] ?? '')
  if (mtu > 0 && mtu < IPV6_MIN_MTU)
    throw invalidArgument(
      'network-option-invalid',
      `invalid value "${mtu}" for ${OPTION_MTU}: it must be at least ${IPV6_MIN_MTU} on a network with IPv6`,
    )
}
