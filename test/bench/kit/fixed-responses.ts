/** A minimal HTTP server. Port 80 keeps connections open, and port 81 closes each after one response. */
import { createServer, type Socket } from 'node:net'

const KEPT = Buffer.from('HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok')
const ENDED = Buffer.from('HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok')

const serve = (port: number, respond: (socket: Socket) => void): Promise<void> =>
  new Promise((resolve) => {
    const server = createServer({ noDelay: true }, (socket) => {
      socket.on('error', () => socket.destroy())
      socket.on('data', () => respond(socket))
    })
    server.listen(port, '0.0.0.0', 4_096, resolve)
  })

await serve(80, (socket) => void socket.write(KEPT))
await serve(81, (socket) => void socket.end(ENDED))
process.stdout.write('ready\n')
