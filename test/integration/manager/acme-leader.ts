/**
 * A store with the certificate loop, a node that responds to its challenges, and a relay that disturbs its calls to
 * Pebble.
 */
import { once } from 'node:events'
import http, { type IncomingMessage, type ServerResponse } from 'node:http'
import https from 'node:https'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import {
  AcmeSettings,
  Cluster,
  HttpSettings,
  Secret,
  Service,
  type CertificateState,
} from '../../../proto/gen/objects.ts'
import { FEATURE_LEVEL } from '../../../src/shared/base/feature-level.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import {
  certificateStates,
  createAcmeLoop,
  pendingChallenges,
  servedCertificates,
  validateAcmeSettings,
} from '../../../src/manager/acme/index.ts'
import { createStore, type LeaderLoop, type Store } from '../../../src/manager/store/index.ts'
import { eventually } from '../../kit/cluster.ts'
import { ManualClock } from '../../kit/manual-clock.ts'
import { MemoryProposer } from '../../kit/memory-proposer.ts'
import { BINDING, PEBBLE_PORT, type Pebble } from '../../kit/pebble.ts'

const TICK_MS = 10
/** The node learns of a challenge this much later than the store. */
const NODE_LAG_MS = 300

export class AcmeLeader implements AsyncDisposable {
  /** Advances with real time. `stall` skips time. */
  readonly clock = new ManualClock(Date.now())
  /** Paths of the calls to the authority. */
  readonly calls: string[] = []
  /** Returns true if it has handled a call instead of the authority. */
  intercept: (path: string, response: ServerResponse) => boolean = () => false
  /** Returns true if the authority's successful reply is to be lost. */
  loseReply: (path: string) => boolean = () => false
  /** Changes the body of the authority's successful reply. */
  rewrite: (path: string, body: string) => string = (_, body) => body
  store!: Store
  readonly #pebble: Pebble
  readonly #ticks = setInterval(() => void this.clock.advance(TICK_MS), TICK_MS)
  readonly #relay: https.Server
  readonly #node = http.createServer(({ url = '' }, response) => {
    response.end(this.#atNode.challenges.find(({ token }) => url.endsWith(token))?.keyAuthorization)
  })
  #atNode = { index: 0, challenges: [] as ReturnType<typeof pendingChallenges> }
  #loop: LeaderLoop | undefined

  private constructor(pebble: Pebble) {
    this.#pebble = pebble
    this.#relay = https.createServer({ cert: pebble.tlsPem, key: pebble.tlsPem }, this.#forward.bind(this))
  }

  static async start(pebble: Pebble): Promise<AcmeLeader> {
    const leader = new AcmeLeader(pebble)
    await once(leader.#relay.listen(0, '127.0.0.1'), 'listening')
    await once(leader.#node.listen(80, '127.0.0.1'), 'listening')
    await leader.changeLeader()
    await leader.store.update((view) =>
      view.create('cluster', Cluster.create({ id: 'cluster', featureLevel: FEATURE_LEVEL })),
    )
    await leader.addSecret('binding', BINDING.key)
    await leader.enable({
      email: 'you@example.org',
      eabKeyId: BINDING.keyId,
      eabSecret: 'binding',
      dnsResolver: '127.0.0.1',
      directoryUrl: `https://127.0.0.1:${(leader.#relay.address() as AddressInfo).port}/dir`,
      caPem: pebble.caPem,
    })
    return leader
  }

  /** Continues with a new store and loop, which know only what a snapshot or a backup contains. */
  async changeLeader(): Promise<void> {
    await this.#loop?.stop()
    const snapshot = this.#loop && this.store.snapshot()
    const proposer = new MemoryProposer({ firstIndex: snapshot?.index ?? 0 })
    const store = createStore({ clock: this.clock, proposer })
    proposer.attach(store)
    if (snapshot) await store.restore(snapshot.index, snapshot.chunks)
    store.onCommit(({ index }) => {
      const challenges = store.view(pendingChallenges)
      this.clock.after(NODE_LAG_MS, () => (this.#atNode = { index, challenges }))
    })
    const programmed = { allProgrammedSince: (index: number) => this.#atNode.index >= index }
    this.store = store
    this.#loop = createAcmeLoop({ store, clock: this.clock, logger: silentLogger, programmed })
    await this.#loop.start()
  }

  enable(change: Partial<AcmeSettings>): Promise<void> {
    return this.store.update((view) => {
      const cluster = view.cluster()!
      const acme = AcmeSettings.create({ ...cluster.http?.acme, ...change, revision: view.index })
      validateAcmeSettings(view, acme)
      view.update('cluster', { ...cluster, http: HttpSettings.create({ enabled: true, acme }) })
    })
  }

  addSecret(name: string, text: string): Promise<void> {
    const secret = Secret.create({ id: name, spec: { annotations: { name }, data: Buffer.from(text) } })
    return this.store.update((view) => view.create('secret', secret))
  }

  /** Creates a service, with the first name as its id, that needs certificates for the names. */
  route(main: string, ...others: readonly string[]): Promise<void> {
    const labels = {
      'traefik.enable': 'true',
      'traefik.http.routers.web.rule': 'PathPrefix(`/`)',
      'traefik.http.routers.web.tls.certresolver': 'any',
      'traefik.http.routers.web.tls.domains[0].main': main,
      'traefik.http.routers.web.tls.domains[0].sans': [main, ...others].join(),
      'traefik.http.services.web.loadbalancer.server.port': '80',
    }
    const service = Service.create({ id: main, spec: { annotations: { name: main, labels } } })
    return this.store.update((view) => view.create('service', service))
  }

  /** Waits until "STATE: REASON" of the name matches. */
  until(domain: string, expected = /^valid: $/): Promise<CertificateState> {
    return eventually(`${domain} to be ${String(expected)}`, async () => {
      const found = this.store
        .view((view) => certificateStates(view, this.clock.wallMs()))
        .find((each) => each.domain === domain)
      if (!found || !expected.test(`${found.state}: ${found.reason}`)) throw new Error(JSON.stringify(found))
      return found
    })
  }

  served(domain: string): { readonly chainPem: string; readonly keyPem: string } | undefined {
    return this.store.view(servedCertificates).find(({ domains }) => domains.includes(domain))
  }

  #forward(request: IncomingMessage, response: ServerResponse): void {
    const { url: path = '', method, headers } = request
    this.calls.push(path)
    if (this.intercept(path, response)) return
    const options = { host: '127.0.0.1', port: PEBBLE_PORT, ca: this.#pebble.caPem, path, method, headers }
    const forwarded = https.request(options, (reply) => {
      if (reply.statusCode! < 300 && this.loseReply(path)) reply.resume()
      else
        void text(reply).then((body) => {
          const sent = reply.statusCode! < 300 ? this.rewrite(path, body) : body
          delete reply.headers['content-length']
          response.writeHead(reply.statusCode!, reply.headers).end(sent)
        })
    })
    request.pipe(forwarded).on('error', () => response.destroy())
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#loop?.stop()
    clearInterval(this.#ticks)
    for (const server of [this.#relay, this.#node]) server.close().closeAllConnections()
  }
}
