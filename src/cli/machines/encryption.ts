/** Decides whether a swarm that is created over SSH encrypts its overlays. */
import { isIP } from 'node:net'
import { isPublicAddress } from '../../shared/networks/public-address.ts'
import type { Cli } from '../command.ts'
import { report, type NodeCapabilities } from './install.ts'
import type { SshMachine } from './ssh.ts'

/** Prints the IPv4 addresses of an interface, or of all. */
const LIST_ADDRESSES = 'ip -4 -brief address show scope global ${1:+dev "$1"} 2>/dev/null || true'

/**
 * Returns true if the overlays would cross the internet and the kernel can encrypt them. Tells the user.
 *
 * @param dataPath an address or an interface, with or without a port; '' if the daemon chooses
 */
export async function encryptsByDefault(
  cli: Cli,
  machine: SshMachine,
  dataPath: string,
  { hasWireGuard }: NodeCapabilities,
): Promise<boolean> {
  const address = (await listAddresses(machine, dataPath)).find(isPublicAddress)
  if (address === undefined) return false
  const outcome = hasWireGuard
    ? 'so all overlay networks will be encrypted with WireGuard (--encrypt=false prevents that)'
    : 'but the kernel has no WireGuard to encrypt overlay networks'
  report(cli, machine, `${address} is a public address, ${outcome}`)
  return hasWireGuard
}

async function listAddresses(machine: SshMachine, dataPath: string): Promise<readonly string[]> {
  if (isIP(dataPath) !== 0) return [dataPath]
  const host = dataPath.replace(/:\d+$/, '').replaceAll(/[[\]]/g, '')
  if (isIP(host) !== 0) return [host]
  return (await machine.run(LIST_ADDRESSES, host)).match(/[\d.]+(?=\/| peer )/g) ?? []
}
