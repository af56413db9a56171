/**
 * A node as essaimd composes it: the real `MembershipLoop`, `ClusterWorker` and agent. Its files are in memory, and
 * roles-process.ts stands in for the manager's process.
 */
import { CAService, type CertificateStatus } from '../../proto/gen/ca.ts'
import { sleep, type Clock } from '../../src/shared/base/clock.ts'
import { unavailable } from '../../src/shared/base/errors.ts'
import { SerialQueue } from '../../src/shared/base/lifecycle.ts'
import { toManagerConfiguration } from '../../src/daemon/manager/start.ts'
import { ClusterWorker } from '../../src/daemon/node/agent.ts'
import { MembershipLoop } from '../../src/daemon/node/membership-loop.ts'
import { addressesOf, NodeIdentityStore, type IdentityFiles } from '../../src/daemon/node/identity-store.ts'
import type { SwarmRecord } from '../../src/daemon/node/record.ts'
import { roleName, swarmLocked, type IssuedIdentity } from '../../src/manager/ca/index.ts'
import type { NodeRoleName } from '../../src/shared/peer/identity.ts'
import type { NodeCredentials } from '../../src/manager/rpc/index.ts'
import type { WorkerComponents } from '../../src/worker/index.ts'
import { addressOf, type Method } from './cluster-manager.ts'
import type { ClusterScene } from './cluster-scene.ts'
import { SimWorker } from './cluster-worker.ts'
import { SimProcess } from './roles-process.ts'
import { CREDENTIALS, ROOT_CERTIFICATE } from './root.ts'

const CALL_TIMEOUT_MS = 10_000
/** Long, so that crashes often come between two writes. */
const SLOWEST_WRITE_MS = 150
const OPTIONS = { dataRoot: '', execRoot: '', logLevel: 'info', defaultAdvertiseAddr: '' } as const

export class SimNode {
  readonly nodeId: string
  readonly process: SimProcess
  /** The files of the node. */
  record: SwarmRecord
  certificate: { readonly role: NodeRoleName; readonly isSealed: boolean }
  isDiskFull = false
  loop: MembershipLoop | undefined
  readonly #scene: ClusterScene
  readonly #daemon: SimWorker

  /** Creates a node that has just joined. */
  constructor(scene: ClusterScene, nodeId: string, role: NodeRoleName, hasAutolock: boolean) {
    this.#scene = scene
    this.nodeId = nodeId
    this.#daemon = new SimWorker({ ...scene.around, onSeen: () => undefined }, nodeId)
    const address = { host: nodeId, port: 2377 }
    const managers = [{ nodeId: 'm1', address: addressOf('m1') }]
    this.record = { nodeId, clusterId: 'c1', role, listen: address, advertise: address, dataPathAddress: '', managers }
    this.certificate = { role, isSealed: false }
    this.process = new SimProcess(scene, this, hasAutolock)
  }

  get isUp(): boolean {
    return this.#daemon.place.isUp
  }

  /** Starts essaimd, in the order of `SwarmNode.start`. */
  async start(): Promise<void> {
    if (this.isUp) return
    const components = this.#daemon.boot()
    const membership = new NodeIdentityStore(this.#files(components.clock))
    const queue = new SerialQueue()
    const loop = this.#membershipLoop(components, membership, queue)
    this.loop = loop
    const swarm: ConstructorParameters<typeof ClusterWorker>[0]['swarm'] = {
      onIdentity: (listener) => membership.onIdentity(listener),
      noticeManagers: (managers) => loop.heardOfManagers(managers),
      noticeCertificate: (notice) => loop.onNotice({ ...notice, role: roleName(notice.role) }),
      noticeRemoval: () => this.#scene.checkers.found(`${this.nodeId} believes that it was removed`),
      noticeRival: () => undefined,
      dialAddress: (address) => address,
    }
    new ClusterWorker(
      { ...components, features: () => [], swarm, peers: { become: () => Promise.resolve() } },
      OPTIONS,
    ).follow()
    await queue.run(async () => {
      await membership.readRecord()
      await loop.resume()
    })
  }

  /** Kills essaimd. The manager's process exits only with the power. */
  crash(power: boolean): void {
    this.#daemon.crash(power)
    this.process.orphan()
    if (power) this.process.kill(true)
  }

  #membershipLoop(components: WorkerComponents, membership: NodeIdentityStore, queue: SerialQueue): MembershipLoop {
    const now = addressesOf(this.record)
    return new MembershipLoop({
      ...components,
      membership,
      queue,
      supervisor: this.process,
      addresses: { now, isOwn: true, hasMoved: async () => false, findTwin: async () => undefined },
      stopForRestart: () => this.process.stop(),
      requestRenewal: (addresses) => this.#requestRenewal(components.clock, addresses),
      configuration: () =>
        toManagerConfiguration(OPTIONS, '', now, { kind: 'join', managers: membership.otherManagers() }),
    })
  }

  /** The clock of a dead process stands still, so its writes never happen. */
  #files(clock: Clock): IdentityFiles {
    const write = async (change: () => void): Promise<void> => {
      await sleep(clock, this.#scene.random.below(SLOWEST_WRITE_MS))
      if (this.isDiskFull) throw new Error('no space left on device')
      change()
    }
    const read = async (): Promise<NodeCredentials> => {
      if (this.certificate.isSealed) throw swarmLocked()
      return CREDENTIALS[this.certificate.role]
    }
    return {
      state: {
        read: async () => this.record,
        write: (record) => write(() => (this.record = record)),
        removeManagerFiles: () => write(() => this.process.removeFiles()),
      },
      certificates: {
        read,
        readRoot: () => ROOT_CERTIFICATE,
        write: ({ certificate }) =>
          write(
            () =>
              (this.certificate = {
                role: certificate === CREDENTIALS.manager.certificate ? 'manager' : 'worker',
                isSealed: false,
              }),
          ),
      },
    }
  }

  /** Nothing is signed. The role comes from the store, as it does in the CA. */
  async #requestRenewal(clock: Clock, addresses: readonly string[]): Promise<IssuedIdentity> {
    const status = await this.askStatus(clock, addresses)
    const role = roleName(status.role)
    const managers = status.managers?.managers.map(({ address }) => address) ?? []
    return { nodeId: this.nodeId, clusterId: 'c1', role, credentials: CREDENTIALS[role], managers }
  }

  askStatus(clock: Clock, addresses: readonly string[]): Promise<CertificateStatus> {
    return this.call(clock, addresses, CAService.getCertificateStatus, {}) as Promise<CertificateStatus>
  }

  /** Calls the managers until one responds. The request or the response may get lost. */
  async call(clock: Clock, addresses: readonly string[], method: Method, request: unknown): Promise<unknown> {
    const { around, cut, random } = this.#scene
    const caller = { kind: 'node', nodeId: this.nodeId, role: this.certificate.role, address: '' } as const
    for (const address of addresses) {
      await sleep(clock, 1 + random.below(50))
      const target = around.managerAt(address)
      if (target?.isStarted !== true || cut.has(`${this.nodeId}>${target.place.name}`)) continue
      const asked = target.askAs(caller, method, request).catch(() => undefined)
      const reply = await Promise.race([asked, sleep(clock, CALL_TIMEOUT_MS)])
      await sleep(clock, 1 + random.below(50))
      if (reply !== undefined && !cut.has(`${target.place.name}>${this.nodeId}`)) return reply
    }
    throw unavailable('no-manager-answers', `no response from [${addresses.join(' ')}]`)
  }
}
