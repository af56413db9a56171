/**
 * Restores sandboxes when essaimd starts. Adopts those whose namespace still exists and removes the others. It does not
 * restore their nftables rules: the caller must run `programmer.program` afterwards.
 */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { HeldSockets } from './model/steps.ts'
import { messageOf } from '../shared/base/errors.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { AddressBook } from './address-book.ts'
import type { Kernel } from './linux/kernel.ts'
import type { SandboxRecord } from './plan/model.ts'
import type { PlaneState } from './plane-state.ts'
import type { PortHolder } from './port-holder.ts'
import { isNamespace } from './sandbox-parts.ts'
import type { SandboxResolvers } from './sandbox-resolvers.ts'

export interface SandboxRecoveryOptions {
  readonly state: PlaneState
  readonly kernel: Kernel
  readonly addresses: AddressBook
  readonly ports: PortHolder
  readonly resolvers: SandboxResolvers
  readonly logger: Logger
  /** Directory with the mounted namespaces. */
  readonly netnsDir: string
}

export async function recoverSandboxes(
  options: SandboxRecoveryOptions,
  records: readonly SandboxRecord[],
): Promise<void> {
  const { state, resolvers } = options
  const held = await resolvers.held()
  await removeStrayNamespaces(options, records)
  for (const record of records) {
    if (record.ready && (record.netnsPath === '' || isNamespace(record.netnsPath)))
      await adopt(options, record, held.get(record.containerId))
    else state.store.removeSandbox(record.containerId)
  }
  await resolvers.closeUnused(held, (containerId) => state.sandbox(containerId)?.resolver !== undefined)
}

/** Removes namespaces whose creation or removal was interrupted, and files that are not mounted any more. */
async function removeStrayNamespaces(
  options: SandboxRecoveryOptions,
  records: readonly SandboxRecord[],
): Promise<void> {
  const expected = new Set(records.filter((record) => record.ready).map((record) => record.netnsPath))
  for (const name of readdirSync(options.netnsDir)) {
    const path = join(options.netnsDir, name)
    if (!expected.has(path) || !isNamespace(path)) await options.kernel.run([{ do: 'namespace.remove', path }])
  }
}

async function adopt(
  options: SandboxRecoveryOptions,
  record: SandboxRecord,
  held: HeldSockets | undefined,
): Promise<void> {
  const { state, addresses, ports, resolvers, logger } = options
  for (const endpoint of record.endpoints) {
    const network = state.networks.get(endpoint.networkId)
    if (network === undefined || endpoint.interfaceName === '') continue
    try {
      addresses.assign(network, {
        address: endpoint.address,
        address6: endpoint.ipv6?.address,
        withoutIpv6: !endpoint.ipv6,
      })
    } catch (thrown) {
      logger.warn(
        { container: record.containerId, reason: messageOf(thrown) },
        'adopted container has an unexpected address',
      )
    }
  }
  try {
    await ports.hold(record.ports)
  } catch (thrown) {
    const message = `another program took a published port of ${record.containerName} while the daemon was stopped: ${messageOf(thrown)}`
    state.notice({ topic: 'ports', subject: record.containerId }, { code: 'published-port-lost', message })
  }
  await resolvers.resume(record, held, (resumed) => state.putSandbox(resumed))
}
