/**
 * A network and IPAM plugin that connects containers to a bridge of its own. It refuses calls that are out of order.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { createServer } from 'node:http'
import { json } from 'node:stream/consumers'
import type { Machine } from '../../kit/daemon-under-test.ts'

interface Body {
  readonly NetworkID: string
  readonly EndpointID: string
  readonly IPv4Data: readonly { readonly Gateway?: string }[]
  readonly Interface: { readonly Address: string }
  readonly Address: string
}

export class LanPlugin {
  /** The pool, addresses, networks and endpoints that are not released. */
  readonly held = new Set<string>()
  /** The last body of each method. */
  readonly received = new Map<string, string>()
  /** Replaces the reply of a method, after the method has done its work. */
  readonly faults = new Map<string, () => unknown>()
  readonly #machine: Machine
  readonly #gateways = new Map<string, string>()
  readonly #server = createServer((request, response) => {
    const method = request.url!.slice(1)
    const handler = this.#methods[method]
    void json(request)
      .then(async (body) => {
        this.received.set(method, JSON.stringify(body))
        const reply = handler?.(body as Body)
        response.writeHead(handler ? 200 : 404).end(JSON.stringify((await this.faults.get(method)?.()) ?? reply ?? {}))
      })
      .catch((error: unknown) => response.end(JSON.stringify({ Err: String(error) })))
  })

  readonly #methods: Readonly<Record<string, (body: Body) => unknown>> = {
    'Plugin.Activate': () => ({ Implements: ['NetworkDriver', 'IpamDriver'] }),
    'NetworkDriver.GetCapabilities': () => ({ Scope: 'local' }),
    'NetworkDriver.CreateNetwork': ({ NetworkID, IPv4Data }) => {
      const gateway = IPv4Data[0]?.Gateway ?? '10.78.0.1/24'
      const bridge = this.#take(link('b', NetworkID))
      this.#gateways.set(NetworkID, gateway.split('/')[0]!)
      this.#sh(`ip link add ${bridge} up type bridge; ip address add ${gateway} dev ${bridge}`)
    },
    'NetworkDriver.DeleteNetwork': ({ NetworkID }) => {
      this.#sh(`test -z "$(ip link show master ${link('b', NetworkID)})"; ip link delete ${link('b', NetworkID)}`)
      this.held.delete(link('b', NetworkID))
    },
    'NetworkDriver.CreateEndpoint': ({ NetworkID, EndpointID, Interface }) => {
      const inner = this.#take(link('c', EndpointID))
      this.#sh(`ip link add ${link('h', EndpointID)} up master ${link('b', NetworkID)} type veth peer name ${inner}`)
      return Interface.Address === '' ? { Interface: { Address: '10.78.0.9/24', MacAddress: '02:00:00:00:00:09' } } : {}
    },
    'NetworkDriver.DeleteEndpoint': ({ EndpointID }) => {
      this.#sh(`ip link delete ${link('c', EndpointID)}`)
      this.held.delete(link('c', EndpointID))
    },
    'NetworkDriver.Join': ({ NetworkID, EndpointID }) => ({
      InterfaceName: { SrcName: link('c', EndpointID), DstPrefix: 'lan' },
      Gateway: this.#gateways.get(NetworkID),
      StaticRoutes: [
        { Destination: '192.0.2.0/24', RouteType: 0, NextHop: '169.254.1.1' },
        { Destination: '169.254.1.1/32', RouteType: 1 },
      ],
    }),
    'NetworkDriver.Leave': () => ({}),
    'IpamDriver.GetCapabilities': () => ({ RequiresMACAddress: true, RequiresRequestReplay: true }),
    'IpamDriver.GetDefaultAddressSpaces': () => ({ LocalDefaultAddressSpace: 'site' }),
    'IpamDriver.RequestPool': () => ({ PoolID: this.#take('pool'), Pool: '10.77.0.0/24' }),
    'IpamDriver.ReleasePool': () => void this.held.delete('pool'),
    'IpamDriver.RequestAddress': ({ Address }) => {
      assert.ok(this.held.has('pool'), 'unknown pool')
      const free = [100, 101, 102, 103].map((last) => `10.77.0.${last}`).find((each) => !this.held.has(each))
      return { Address: `${this.#take(Address || free!)}/24` }
    },
    'IpamDriver.ReleaseAddress': ({ Address }) => void this.held.delete(Address),
  }

  constructor(machine: Machine) {
    this.#machine = machine
  }

  async start(): Promise<void> {
    mkdirSync('/run/docker/plugins', { recursive: true })
    await once(this.#server.listen('/run/docker/plugins/lan.sock'), 'listening')
  }

  stop(): void {
    this.#server.close().closeAllConnections()
  }

  #take(name: string): string {
    assert.ok(!this.held.has(name), `${name} is taken`)
    this.held.add(name)
    return name
  }

  #sh(script: string): void {
    this.#machine.run('sh', '-ec', script)
  }
}

const link = (kind: string, id: string): string => `lan${kind}${id.slice(0, 8)}`
