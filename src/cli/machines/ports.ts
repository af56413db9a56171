/** Tries the cluster's ports between a new machine and the nodes, before anything is installed. */
import { once } from 'node:events'
import { isIP } from 'node:net'
import type { ProbeReply } from '../../shared/api-types/maintenance.ts'
import { raftPortFor } from '../../shared/base/cluster-defaults.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import type { Cli } from '../command.ts'
import type { NodeObject } from '../swarm-types.ts'
import type { SshMachine } from './ssh.ts'

const NODE_PORT = 2378

/**
 * Runs on the machine. It listens on each port that is free, dials the targets, and prints a line. When its input
 * ends, it prints the UDP ports that have received nothing. It sends no datagrams, because nodes drop datagrams from
 * unknown hosts.
 */
const PROBE = `
const { ports, targets } = JSON.parse(process.argv[1]), net = require('net'), silent = new Set()
const listen = (name) => new Promise((done) => {
  const port = parseInt(name), isUdp = name.endsWith('udp')
  const server = isUdp ? require('dgram').createSocket(net.isIPv6(targets[0].host) ? 'udp6' : 'udp4') : net.createServer((each) => each.destroy())
  server.on('error', () => done([])).on('message', () => silent.delete(name))
  server[isUdp ? 'bind' : 'listen'](port, () => { if (isUdp) silent.add(name); done([name]) })
})
const dial = (target) => new Promise((done) => {
  const socket = net.connect({ ...target, timeout: 5000 }), end = (address) => { done(address); socket.destroy() }
  socket.on('connect', () => end(socket.localAddress)).on('error', () => end('')).on('timeout', () => end(''))
})
Promise.all([Promise.all(ports.map(listen)), Promise.all(targets.map(dial))]).then(([open, sources]) => {
  console.log('dialled ' + JSON.stringify({ open: open.flat(), sources }))
  process.stdin.resume().on('end', () => setTimeout(() => { console.log('silent ' + [...silent].join()); process.exit() }, silent.size ? 2000 : 0))
})`

export interface PortNeeds {
  /** The managers that respond. */
  readonly managers: readonly NodeObject[]
  /** The control port of a new manager. Undefined for a worker. */
  readonly controlPort: number | undefined
  readonly udpPorts: readonly number[]
  /** The value of `--advertise-addr`. */
  readonly advertised: string
}

/** @throws failed-precondition `ports-blocked`, which names each port with its direction */
export async function checkPorts(cli: Cli, machine: SshMachine, node: string, needs: PortNeeds): Promise<void> {
  const { controlPort } = needs
  const tcpPorts = (port: number | undefined, withRaft: boolean): number[] =>
    port === undefined ? [NODE_PORT] : [port, NODE_PORT, ...(withRaft ? [raftPortFor(port)] : [])]
  const targets = needs.managers.flatMap(({ Description, ManagerStatus }) => {
    const [, host = '', port] = /^\[?(.*?)\]?:(\d+)$/.exec(ManagerStatus?.Addr ?? '') ?? []
    return tcpPorts(Number(port), controlPort !== undefined).map((port) => ({ name: Description.Hostname, host, port }))
  })
  const ports = [
    ...tcpPorts(controlPort, true).map((port) => `${port}/tcp`),
    ...needs.udpPorts.map((port) => `${port}/udp`),
  ]
  const child = machine.start('exec "$1" -e "$2" "$3"', node, PROBE, JSON.stringify({ ports, targets }))
  try {
    const { open = [], sources = [] } = await readDialled(child)
    const [own] = [needs.advertised, ...sources].filter((address) => isIP(address) !== 0)
    const name = `${machine.facts.hostname} (${own ?? machine.facts.address})`
    const { Hostname = '', Blocked = [] }: Partial<ProbeReply> = own
      ? await cli.client().call('POST /swarm/probe', { body: { Address: own, Ports: open } })
      : {}
    const silent = /^silent (.+)$/m.exec(await machine.finish(child))?.[1]?.split(',') ?? []
    const blocked = [
      ...targets.flatMap((to, at) => (sources[at] ? [] : `${to.port}/tcp from ${name} to ${to.name} (${to.host})`)),
      ...(own ? [...Blocked, ...silent] : []).map((port) => `${port} from ${Hostname} to ${name}`),
    ]
    if (blocked.length > 0)
      throw failedPrecondition(
        'ports-blocked',
        `these ports are blocked. Nothing was changed.\n  ${blocked.join('\n  ')}\n` +
          'Open them between the nodes, also in the firewall of your provider. For a worker behind NAT, give --skip-port-check.',
      )
  } finally {
    child.kill()
  }
}

async function readDialled(child: ReturnType<SshMachine['start']>): Promise<{ open?: string[]; sources?: string[] }> {
  const line = Promise.withResolvers<string>()
  let text = ''
  const read = (chunk: string): void => {
    const found = /^dialled (.*)\n/m.exec((text = (text + chunk).slice(-100_000)))?.[1]
    if (found !== undefined) line.resolve(found)
  }
  child.stdout.setEncoding('utf8').on('data', read)
  const ended = once(child, 'exit').then(() => undefined)
  const found = await Promise.race([line.promise, ended])
  if (found === undefined)
    throw failedPrecondition('ports-unknown', 'cannot try the ports; --skip-port-check leaves this out')
  return JSON.parse(found) as { open?: string[]; sources?: string[] }
}
