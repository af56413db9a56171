/**
 * Keeps TCP connections and UDP flows to an echo server open, with a request every 100 ms. Prints a JSON line when a
 * flow's server changes or a connection ends. Run it in a network namespace. Arguments: address, port, number of flows
 * of each kind, and `quiet` to send only one request per connection.
 */
import { createSocket } from 'node:dgram'
import { connect } from 'node:net'

export interface FlowEvent {
  readonly transport: 'tcp' | 'udp'
  readonly flow: number
  /** The server that now responds: the first word of its reply. */
  readonly server?: string
  /** How the connection ended. */
  readonly ended?: string
  /** Wall clock. */
  readonly atMs: number
}

const REQUEST_PERIOD_MS = 100

function tell(event: Omit<FlowEvent, 'atMs'>): void {
  process.stdout.write(`${JSON.stringify({ ...event, atMs: Date.now() })}\n`)
}

function holdTcp(flow: number, host: string, port: number, quiet: boolean): void {
  const socket = connect({ host, port })
  let server: string | undefined
  socket.write('?')
  const timer = quiet ? undefined : setInterval(() => socket.write('?'), REQUEST_PERIOD_MS)
  socket.on('data', (data: Buffer) => {
    const next = data.toString().split(/\s/)[0] ?? ''
    if (next !== server) tell({ transport: 'tcp', flow, server: next })
    server = next
  })
  let reason = 'end'
  socket.on('error', (error: NodeJS.ErrnoException) => (reason = error.code ?? error.message))
  socket.on('close', () => {
    clearInterval(timer)
    tell({ transport: 'tcp', flow, ended: reason })
  })
}

function holdUdp(flow: number, host: string, port: number): void {
  const socket = createSocket('udp4')
  let server: string | undefined
  // Errors are expected while no server runs. The next request tries again.
  socket.on('error', () => undefined)
  socket.on('message', (data) => {
    const next = data.toString().split(/\s/)[0] ?? ''
    if (next !== server) tell({ transport: 'udp', flow, server: next })
    server = next
  })
  setInterval(() => socket.send('?', port, host, () => undefined), REQUEST_PERIOD_MS)
}

if (import.meta.main) {
  const [host = '', port = '', count = '1', kind = ''] = process.argv.slice(2)
  for (let flow = 0; flow < Number(count); flow += 1) {
    holdTcp(flow, host, Number(port), kind === 'quiet')
    holdUdp(flow, host, Number(port))
  }
}
