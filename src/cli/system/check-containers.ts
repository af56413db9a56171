/** The part of `essaim system check` that needs the daemon: it really starts a container. */
import type { Finding } from '../../machines/preflight/index.ts'
import type { Cli } from '../command.ts'

/** Longer than the daemon's own limit. systemd accepts the connection even for a daemon that never starts. */
const TIMEOUT_MS = 90_000
const ABOUT = { name: 'test container', purpose: 'unpacking an image, and running it with a network' }

/** Returns no finding unless an essaimd with this probe answers on this machine: the checks also run before the installation. */
export async function checkContainers(cli: Cli): Promise<readonly Finding[]> {
  const client = cli.client()
  if (client.endpoint.kind !== 'unix') return []
  const signal = AbortSignal.any([cli.signal, AbortSignal.timeout(TIMEOUT_MS)])
  const reply = await client.call('POST /system/probe', { signal }).catch(() => undefined)
  if (reply === undefined) return []
  if (reply.Error === undefined) return [{ ...ABOUT, verdict: 'fit', detail: 'has run', remedy: '' }]
  return [{ ...ABOUT, verdict: 'unfit', detail: reply.Error, remedy: 'see "journalctl -u essaimd" and "dmesg"' }]
}
