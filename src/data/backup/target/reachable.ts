/** Detects a wrong target address quickly. rclone would keep retrying it for minutes. */
import { once } from 'node:events'
import { connect } from 'node:net'
import { messageOf, systemErrorCode, unavailable } from '../../../shared/base/errors.ts'
import type { TargetAddress } from './address.ts'

/** The connection timeout. It includes the DNS lookup, which falls back to a second name server after 5 s. */
const CONNECT_MS = 8_000

/**
 * Checks that this node can open a TCP connection to the target's server.
 *
 * @throws unavailable `backup-target`
 */
export async function checkReachable(address: TargetAddress): Promise<void> {
  // Skip the check behind a proxy, which may reach hosts that this node cannot.
  const hasProxy = address.kind === 's3' && Object.keys(process.env).some((name) => /^https?_proxy$/i.test(name))
  if (address.kind === 'directory' || hasProxy) return
  const { host } = address
  const port =
    address.kind === 'sftp'
      ? address.port
      : new URL(address.origin).port || (address.origin.startsWith('https:') ? '443' : '80')
  const socket = connect({ host, port: Number(port) }).on('error', () => undefined)
  let silence = `cannot look up ${host}: the name server does not respond`
  const resolved = (): void => void (silence = `${host} does not respond on port ${port}`)
  socket.once('connectionAttempt', resolved)
  try {
    await once(socket, 'connect', { signal: AbortSignal.timeout(CONNECT_MS) })
  } catch (error) {
    const reason = systemErrorCode(error) === 'ABORT_ERR' ? silence : messageOf(error)
    throw unavailable(
      'backup-target',
      `${reason}; check the URL of the backup target, and that the manager may reach it`,
    )
  } finally {
    socket.destroy()
  }
}
