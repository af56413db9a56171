/** Describes this node to the cluster. */
import { arch, cpus, hostname, platform } from 'node:os'
import { FEATURE_LEVEL } from '../shared/base/feature-level.ts'
import { currentBootId } from '../shared/base/process-identity.ts'
import type {
  EngineDescription_Plugin,
  GenericResource,
  NodeDescription,
  NodeTlsInfo,
} from '../../proto/gen/objects.ts'
import { machineMemory } from '../runtime/container/memory.ts'

export interface NodeFactsSource {
  /** Source address of this node's VXLAN packets, such as `10.0.0.5`. */
  dataPathAddress(): string
  /** `host:port`. '' if this node serves no image blobs. */
  peerAddress(): string
  localSubnets(): Promise<readonly string[]>
  addresses(): Promise<readonly string[]>
  /** Public key for encrypted networks. */
  tunnelKey(): string
  tls(): NodeTlsInfo | undefined
  /** Names of volumes whose data is only on this node. */
  volumes(): readonly string[]
  /** Names of volumes with a device or a plugin. */
  deviceVolumes(): readonly string[]
  diskNearlyFull(): boolean
  /** Returns why stacks get no user namespaces here, or ''. */
  userNamespaceProblem(): string
  /** Returns the domain names for which containers outside services need certificates. */
  httpDomains?(): readonly string[]
  /** CDI devices. They are advertised as generic resources. */
  devices(): Promise<readonly { readonly kind: string; readonly name: string }[]>
}

export interface NodeFactsOptions {
  readonly engineVersion: string
  /** Labels from `--label`. */
  readonly engineLabels: Readonly<Record<string, string>>
  /** Resources from `--node-generic-resource`. */
  readonly genericResources: readonly GenericResource[]
  /** Memory that containers may not use. */
  readonly reservedMemoryBytes: number
  readonly plugins: readonly EngineDescription_Plugin[]
}

/** Maps Node's architecture names to the kernel's, which images and placement constraints also accept. */
const ARCHITECTURES: Readonly<Record<string, string>> = { x64: 'x86_64', arm64: 'aarch64', arm: 'armv7l', ia32: 'i686' }

/**
 * Limit of reported volumes. With usual names, it keeps the node's object below 100 KB in the Raft log. The scheduler
 * does not know further volumes, so it may move their tasks to another node.
 */
const VOLUMES_LIMIT = 2_000
/** Number of device names that are reported, for the same reason. Services cannot use the others. */
const DEVICES_LIMIT = 512
/** The managers ignore further addresses. */
const ADDRESSES_LIMIT = 32

export async function describeNode(source: NodeFactsSource, options: NodeFactsOptions): Promise<NodeDescription> {
  const devices = (await source.devices()).slice(0, DEVICES_LIMIT).map(({ kind, name }) => ({ kind, named: name }))
  const deviceVolumes = source.deviceVolumes().slice(0, VOLUMES_LIMIT)
  return {
    hostname: hostname(),
    platform: { architecture: ARCHITECTURES[arch()] ?? arch(), os: platform() },
    resources: {
      nanoCpus: cpus().length * 1e9,
      memoryBytes: machineMemory(),
      generic: [...options.genericResources, ...devices],
    },
    engine: { version: options.engineVersion, labels: { ...options.engineLabels }, plugins: options.plugins },
    tls: source.tls(),
    dataPathAddress: source.dataPathAddress(),
    peerAddress: source.peerAddress(),
    localSubnets: await source.localSubnets(),
    addresses: { values: (await source.addresses()).slice(0, ADDRESSES_LIMIT) },
    featureLevel: FEATURE_LEVEL,
    bootId: currentBootId(),
    reservedMemoryBytes: options.reservedMemoryBytes,
    tunnelKey: source.tunnelKey(),
    volumes: source.volumes().slice(0, VOLUMES_LIMIT),
    ...(deviceVolumes.length > 0 && { deviceVolumes: { values: deviceVolumes } }),
    diskNearlyFull: source.diskNearlyFull(),
    userNamespaceProblem: source.userNamespaceProblem(),
    httpDomains: source.httpDomains?.() ?? [],
    // The worker fills these in.
    networkProblems: [],
    roundTripMs: 0,
  }
}
