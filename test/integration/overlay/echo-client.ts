/**
 * Calls an echo server and prints one line for each response, or `ERROR <code>`.
 * Arguments: tcp|udp, address, port, count, source address.
 * With the count `hold`, it keeps one connection and sends a request for each line of standard input. The last argument
 * is then the client's own port.
 * With the only argument `calls`, it reads lines `tcp|udp ADDRESS PORT [SOURCE]`, and responds to each in turn.
 */
import { createSocket } from 'node:dgram'
import { connect } from 'node:net'
import { createInterface } from 'node:readline'

const [transport = 'tcp', address = '', port = '80', count = '1', source = ''] = process.argv.slice(2)
// Another user may not be able to read this script, so root starts it.
if (process.env['SEND_AS'] !== undefined) process.setuid?.(Number(process.env['SEND_AS']))

/** Long enough for a busy machine. A test that reaches this limit has failed. */
const TIMEOUT_MS = 5_000

const failure = (thrown: unknown): string =>
  `ERROR ${thrown instanceof Error && 'code' in thrown ? String(thrown.code) : 'timeout'}`

function askTcp(address: string, port: string, source: string): Promise<string> {
  return new Promise((resolve) => {
    const socket = connect({ host: address, port: Number(port), ...(source === '' ? {} : { localAddress: source }) })
    socket.setTimeout(TIMEOUT_MS, () => socket.destroy(new Error('timeout')))
    socket.on('connect', () => socket.write('?'))
    socket.on('data', (data: Buffer) => {
      resolve(data.toString().trim())
      socket.destroy()
    })
    socket.on('error', (error) => resolve(failure(error)))
    socket.on('end', () => resolve('ERROR end'))
  })
}

function askUdp(address: string, port: string, source: string): Promise<string> {
  return new Promise((resolve) => {
    const socket = createSocket(address.includes(':') ? 'udp6' : 'udp4')
    if (source !== '') socket.bind(0, source)
    const settle = (response: string): void => {
      clearTimeout(timer)
      socket.close()
      resolve(response)
    }
    const timer = setTimeout(() => settle('ERROR timeout'), TIMEOUT_MS)
    socket.once('error', (error) => settle(failure(error)))
    socket.once('message', (data) => settle(data.toString().trim()))
    socket.connect(Number(port), address, () => socket.send('?', (error) => error && settle(failure(error))))
  })
}

function hold(): void {
  const socket = connect({ host: address, port: Number(port), ...(source === '' ? {} : { localPort: Number(source) }) })
  socket.on('connect', () => process.stdout.write('connected\n'))
  socket.on('data', (data: Buffer) => {
    socket.setTimeout(0)
    process.stdout.write(data)
  })
  socket.on('timeout', () => socket.destroy(new Error('timeout')))
  socket.on('error', (error) => process.stdout.write(`${failure(error)}\n`))
  socket.on('close', () => process.exit(0))
  process.stdin.on('data', () => {
    socket.write('?')
    socket.setTimeout(TIMEOUT_MS)
  })
}

const ask = (kind: string): typeof askTcp => (kind === 'tcp' ? askTcp : askUdp)

if (transport === 'calls') {
  for await (const line of createInterface(process.stdin)) {
    const [kind = '', to = '', toPort = '', from = ''] = line.split(' ')
    process.stdout.write(`${await ask(kind)(to, toPort, from)}\n`)
  }
} else if (count === 'hold') hold()
else {
  for (let index = 0; index < Number(count); index += 1) {
    process.stdout.write(`${await ask(transport)(address, port, source)}\n`)
  }
}
