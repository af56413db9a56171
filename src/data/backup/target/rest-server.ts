/** A client for restic's rest-server, or for an `rclone serve restic` that the user runs. */
import http from 'node:http'
import https from 'node:https'
import { pipeline } from 'node:stream'
import type { BackupTarget } from '../../../../proto/gen/objects.ts'
import { trustSystemAuthorities } from '../../../shared/base/internet.ts'
import { TARGET_SILENCE_MS, type RestServer } from './contract.ts'

export function connectRestServer(
  address: { readonly origin: string; readonly path: string },
  { user, password, caPem }: BackupTarget,
): RestServer {
  const protocol = address.origin.startsWith('https:') ? https : http
  if (protocol === https) trustSystemAuthorities()
  const agent = new protocol.Agent({ keepAlive: true, ...(caPem !== '' && { ca: caPem }) })
  const options = { agent, timeout: TARGET_SILENCE_MS, ...(user !== '' && { auth: `${user}:${password}` }) }
  let isRclone = false
  return {
    send: ({ method, path, headers, body }) =>
      new Promise((resolve, reject) => {
        const request = protocol.request(`${address.origin}${address.path}/${path}`, { ...options, method, headers })
        request.on('error', reject).on('timeout', () => request.destroy(new Error('it does not respond')))
        request.on('response', (reply) => {
          isRclone ||= isFromRclone(reply)
          resolve({ status: reply.statusCode ?? 0, size: Number(reply.headers['content-length']), body: reply })
        })
        if (body) pipeline(body, request, () => undefined)
        else request.end()
      }),
    hidesErrors: () => isRclone,
    explain: async () => '',
    [Symbol.asyncDispose]: async () => agent.destroy(),
  }
}

/**
 * rclone gives each response these two headers, and a reverse proxy may replace the first. rest-server offers ranges
 * only for a file that it sends. Source: rclone, cmd/serve/restic/restic.go.
 */
function isFromRclone({ statusCode, headers }: http.IncomingMessage): boolean {
  return String(headers['server']).startsWith('rclone/') || (statusCode === 404 && headers['accept-ranges'] === 'bytes')
}
