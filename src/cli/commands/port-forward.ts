/** The command `essaim port-forward`. */
import { once, setMaxListeners } from 'node:events'
import { createServer, type AddressInfo, type Server, type Socket } from 'node:net'
import { addAbortSignal, type Duplex } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { fillRoute } from '../../shared/api-types/route-names.ts'
import {
  failedPrecondition,
  hasClass,
  invalidArgument,
  messageOf,
  notFound,
  systemErrorCode,
} from '../../shared/base/errors.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'
import type { Cli, CommandSpec } from '../command.ts'

const LOOPBACK = '127.0.0.1'
const MAX_PORT = 65_535

interface Forwarding {
  readonly target: string
  readonly localPort: number
  readonly port: number
}

const portForward: CommandSpec = {
  name: 'port-forward',
  arguments: '<service> <port>',
  usage: 'SERVICE|TASK [LOCAL_PORT:]PORT',
  help: 'Forward a local port to a task (Essaim only)',
  async run(cli, [target = '', ports = '']) {
    const forwarding = { target, ...parsePorts(ports) }
    // A wrong name, a closed port or a missing right must show here, and not in the user's database tool.
    const probe = await connect(cli, forwarding)
    probe.destroy()

    setMaxListeners(0, cli.signal)
    const server = createServer({ allowHalfOpen: true, noDelay: true }, (local) => void serve(cli, forwarding, local))
    const localPort = await listen(server, forwarding)
    cli.stdout.write(
      `Forwarding ${LOOPBACK}:${localPort} to port ${forwarding.port} of ${target}. Press Ctrl-C to stop.\n`,
    )
    if (!cli.signal.aborted) await once(cli.signal, 'abort')
    server.close()
    return 0
  },
}

function parsePorts(text: string): Omit<Forwarding, 'target'> {
  const [, local, remote] = /^(?:(\d+):)?([1-9]\d*)$/.exec(text) ?? []
  const port = Number(remote)
  const localPort = Number(local ?? remote)
  if (port <= MAX_PORT && localPort <= MAX_PORT) return { localPort, port }
  throw invalidArgument('bad-port', `invalid port "${text}": write 5432, or 15432:5432 for another local port`)
}

/** Returns the port, which the system chooses for 0. */
async function listen(server: Server, { localPort, port }: Forwarding): Promise<number> {
  try {
    await once(server.listen(localPort, LOOPBACK), 'listening')
    return (server.address() as AddressInfo).port
  } catch (cause) {
    const reason = systemErrorCode(cause) === 'EADDRINUSE' ? 'another program uses it' : messageOf(cause)
    const advice = `name another one with LOCAL_PORT:${port}, or any free one with 0:${port}`
    throw failedPrecondition('local-port', `cannot listen on local port ${localPort}: ${reason}; ${advice}`, { cause })
  }
}

/** Each connection looks the target up again, so the name of a service outlives its tasks. */
async function connect(cli: Cli, { target, port }: Forwarding): Promise<Duplex> {
  const { path } = fillRoute('POST /containers/{id}/forward', { id: target })
  try {
    return (await cli.client().hijack(path, { query: { port } })).socket
  } catch (cause) {
    if (!hasClass(cause, 'not-found')) throw cause
    const advice = 'name a running service with its stack, such as shop_db; "essaim service ls" lists them'
    throw notFound('no-task', `cannot forward to ${target}: ${messageOf(cause)}; ${advice}`, { cause })
  }
}

async function serve(cli: Cli, forwarding: Forwarding, local: Socket): Promise<void> {
  addAbortSignal(cli.signal, local).on('error', () => undefined)
  try {
    const remote = addAbortSignal(cli.signal, await connect(cli, forwarding))
    // Two pipelines add more listeners to each socket than Node.js takes without a warning.
    setMaxListeners(0, local, remote)
    // Either side may reset its connection. That ends only this one.
    await Promise.all([pipeline(local, remote), pipeline(remote, local)]).catch(() => remote.destroy())
  } catch (error) {
    cli.stderr.write(`${toPlainText(messageOf(error))}\n`)
  } finally {
    local.destroy()
  }
}

export default [portForward]
