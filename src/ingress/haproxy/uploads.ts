/**
 * Recognises requests whose client has not sent the whole body. A task cannot respond to them, so they say nothing
 * about it. Source: HAProxy 2.6 configuration manual, section 8.5, and management guide, section 9.3 (`show sess`).
 */
import { SAFE_METHODS } from './profile.ts'
import type { RuntimeApi } from './runtime-api.ts'

/** `large`: the time until the response depends on the client's link. */
export type UploadKind = 'unfinished' | 'large'

/** A slow mobile link sends this within a second. */
const LARGE_BYTES = 64 << 10
/** HAProxy pauses its threads for each stream that it describes. */
const MAX_INSPECTED = 100

/**
 * Classifies a request that has ended. Returns undefined for an ordinary request.
 * @param fields `%U/%[var(txn.length)]/%ts` of the log
 */
export function classifyUpload(method: string, fields: string): UploadKind | undefined {
  const [received, announced, state = ''] = fields.split('/')
  const length = Number(announced) || 0
  if (length === 0 && SAFE_METHODS.includes(method)) return undefined
  // The received bytes include the headers, and a chunked body has no length. So any client that has left or timed
  // out counts too. The second letter of the state does not tell more: it differs between versions.
  if (Number(received) < length || /^[Cc]/.test(state)) return 'unfinished'
  return Number(received) > LARGE_BYTES ? 'large' : undefined
}

/** The id, backend, server and age of a stream in the list of `show sess`. */
const STREAM = /^(0x[\da-f]+): .* be=(\S+) srv=(\S+) .* age=(\S+)/gm

/**
 * Returns the number of requests that wait for a response without their whole body, by `<backend>/<server>`. Requests
 * in their first second are left out. Beyond `MAX_INSPECTED` streams, the numbers are estimates.
 */
export async function countOpenUploads(
  api: RuntimeApi,
  servers: ReadonlySet<string>,
): Promise<ReadonlyMap<string, number>> {
  const counts = new Map<string, number>()
  if (servers.size === 0) return counts
  const streams = [...(await api.ask('show sess')).matchAll(STREAM)]
    .map(([, id, backend, server, age]) => ({ id, age, server: `${backend}/${server}` }))
    .filter(({ server, age }) => servers.has(server) && age !== '0s')
  if (streams.length === 0) return counts
  const step = Math.ceil(streams.length / MAX_INSPECTED)
  const sample = streams.filter((_, index) => index % step === 0)
  const details = await api.askAll(sample.map(({ id }) => `show sess ${id}`))
  for (const [index, { server }] of sample.entries())
    if (/ status=-1 req\.st=MSG_(BODY|DATA) /.test(details[index] ?? ''))
      counts.set(server, (counts.get(server) ?? 0) + step)
  return counts
}
