/**
 * Stores the plane's data on disk.
 *
 * Networks must survive a reboot. They are in `<stateDir>/networks.json`, which is written, synced and renamed.
 * Sandboxes, the cluster's last state and the flows to end are in the run directory. Their files are renamed but not
 * synced, because a reboot also removes everything that they describe.
 *
 * A corrupt file in the run directory counts as absent if its content can be fetched or created again.
 */
import { generateKeyPairSync } from 'node:crypto'
import { mkdirSync, readdirSync, rmSync } from 'node:fs'
import { basename, join } from 'node:path'
import { bestEffortSync } from '../shared/base/best-effort.ts'
import { readWithSpare, writeWithSpareSync } from '../shared/base/checked-file.ts'
import type { Clock } from '../shared/base/clock.ts'
import { removeUnfinishedSync, writeDurablySync } from '../shared/base/durable-file.ts'
import { dataLoss } from '../shared/base/errors.ts'
import type { ReadResult } from '../shared/base/read-state.ts'
import { encodeCluster } from './cluster-json.ts'
import type { ClusterNetworkState, NetworkDefinition } from './contract.ts'
import type { FlowsToEnd } from './model/steps.ts'
import type { KeptParts } from './plan/guard.ts'
import type { SandboxRecord, TunnelKeys, UnroutedLinks } from './plan/model.ts'
import { RunFiles } from './run-files.ts'

interface SandboxStore {
  /** The containers whose records `loadSandboxes` has left out, until these are saved or removed. */
  readonly corruptSandboxes: ReadonlySet<string>
  loadSandboxes(): readonly SandboxRecord[]
  saveSandbox(record: SandboxRecord): void
  removeSandbox(containerId: string): void
}

export interface PlaneStore extends SandboxStore {
  /** Call this before loading. See `RunFiles.untilReadable`. */
  untilReadable(clock: Clock): Promise<void>
  loadNetworks(): readonly NetworkDefinition[]
  saveNetworks(networks: readonly NetworkDefinition[]): void
  loadCluster(): ClusterNetworkState | undefined
  saveCluster(state: ClusterNetworkState | undefined): void
  loadNetworkParts(): KeptParts
  saveNetworkParts(parts: KeptParts): void
  readonly unroutedFile: string
  loadUnrouted(): ReadResult<UnroutedLinks>
  saveUnrouted(links: UnroutedLinks): void
  loadFlowsToEnd(): FlowsToEnd | undefined
  /** Stores the flows that must end. Undefined means that all have ended. */
  saveFlowsToEnd(flows: FlowsToEnd | undefined): void
  /** Returns the last data path address that was on an interface of this machine, also before a reboot; or ''. */
  ownAddress(): string
  /** Never throws. On a full disk, the address is kept in memory, and the next call tries again. */
  saveOwnAddress(address: string): void
  /**
   * Returns this node's keys for encrypted networks, and creates them if necessary. The private key never leaves the
   * node. New keys are created after a reboot.
   */
  tunnelKeys(): TunnelKeys
}

export function openPlaneStore(options: { readonly stateDir: string; readonly execRoot: string }): PlaneStore {
  const networksFile = join(options.stateDir, 'networks.json')
  const sandboxDir = join(options.execRoot, 'sandboxes')
  const clusterFile = join(options.execRoot, 'cluster-network.json')
  const partsFile = join(options.execRoot, 'network-parts.json')
  const keysFile = join(options.execRoot, 'tunnel-keys.json')
  const unroutedFile = join(options.execRoot, 'unrouted-links.json')
  const flowsFile = join(options.execRoot, 'flows-to-end.json')
  mkdirSync(options.stateDir, { recursive: true, mode: 0o700 })
  mkdirSync(sandboxDir, { recursive: true, mode: 0o700 })
  for (const directory of [options.stateDir, options.execRoot, sandboxDir]) removeUnfinishedSync(directory)
  const files = new RunFiles(options.execRoot)
  return {
    untilReadable: (clock) =>
      files.untilReadable(
        [clusterFile, partsFile, keysFile, unroutedFile, flowsFile, ...listRecords(sandboxDir)],
        clock,
      ),
    ...openOwnAddress(join(options.stateDir, 'own-address')),
    loadNetworks: () => parseNetworks(networksFile, readWithSpare(networksFile) ?? '[]'),
    saveNetworks: (networks) => writeWithSpareSync(networksFile, JSON.stringify(networks, undefined, 1)),
    ...openSandboxes(sandboxDir, files),
    loadCluster: () => files.read(clusterFile, (text) => JSON.parse(text) as ClusterNetworkState).value,
    saveCluster: (state) => saveOrRemove(clusterFile, state, encodeCluster),
    loadNetworkParts: () => files.read(partsFile, (text) => JSON.parse(text) as KeptParts).value ?? {},
    saveNetworkParts: (parts) => saveOrRemove(partsFile, parts),
    unroutedFile,
    loadUnrouted: () => files.read(unroutedFile, (text) => JSON.parse(text) as UnroutedLinks),
    saveUnrouted: (links) => saveOrRemove(unroutedFile, links),
    loadFlowsToEnd: () => files.read(flowsFile, (text) => JSON.parse(text) as FlowsToEnd).value,
    saveFlowsToEnd: (flows) => saveOrRemove(flowsFile, flows),
    tunnelKeys() {
      const known = files.read(keysFile, (text) => JSON.parse(text) as TunnelKeys).value
      if (known !== undefined) return known
      const keys = newTunnelKeys()
      writeDurablySync(keysFile, JSON.stringify(keys), { synced: false })
      return keys
    },
  }
}

function openSandboxes(directory: string, files: RunFiles): SandboxStore {
  const pathOf = (containerId: string): string => join(directory, `${containerId}.json`)
  const corruptSandboxes = new Set<string>()
  const load = (containerId: string): readonly SandboxRecord[] => {
    const { state, value } = files.read(pathOf(containerId), (text) => JSON.parse(text) as SandboxRecord)
    if (state === 'corrupt') corruptSandboxes.add(containerId)
    return state === 'found' ? [value] : []
  }
  return {
    corruptSandboxes,
    loadSandboxes: () => listRecords(directory).flatMap((path) => load(basename(path, '.json'))),
    saveSandbox(record) {
      writeDurablySync(pathOf(record.containerId), JSON.stringify(record), { synced: false })
      corruptSandboxes.delete(record.containerId)
    },
    removeSandbox(containerId) {
      rmSync(pathOf(containerId), { force: true })
      corruptSandboxes.delete(containerId)
    },
  }
}

function openOwnAddress(path: string): Pick<PlaneStore, 'ownAddress' | 'saveOwnAddress'> {
  let stored = readWithSpare(path, (text) => text !== '') ?? ''
  let known = stored
  return {
    ownAddress: () => known,
    saveOwnAddress(address) {
      known = address
      // A full disk must not stop the programming of networks.
      bestEffortSync("store the node's address", () => {
        if (stored !== address) writeWithSpareSync(path, address)
        stored = address
      })
    },
  }
}

/** Creates X25519 keys, as WireGuard uses them. */
function newTunnelKeys(): TunnelKeys {
  const { x, d } = generateKeyPairSync('x25519').privateKey.export({ format: 'jwk' })
  const base64 = (text = ''): string => Buffer.from(text, 'base64url').toString('base64')
  return { publicKey: base64(x), privateKey: base64(d) }
}

function saveOrRemove<T>(
  path: string,
  value: T | undefined,
  encode: (value: T) => string | readonly Uint8Array[] = JSON.stringify,
): void {
  if (value === undefined) rmSync(path, { force: true })
  else writeDurablySync(path, encode(value), { synced: false })
}

const listRecords = (directory: string): readonly string[] =>
  readdirSync(directory)
    .filter((name) => name.endsWith('.json'))
    .toSorted()
    .map((name) => join(directory, name))

function parseNetworks(path: string, text: string): readonly NetworkDefinition[] {
  try {
    return JSON.parse(text) as readonly NetworkDefinition[]
  } catch (cause) {
    throw dataLoss('network-state-damaged', `${path} is not valid JSON`, {
      cause,
      facts: { path },
      hint: 'Restore or remove the file.',
    })
  }
}
