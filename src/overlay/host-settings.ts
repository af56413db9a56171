/** Changes the settings of the host's kernel that containers need. */
import { existsSync, readFileSync } from 'node:fs'
import type { Kernel } from './linux/kernel.ts'
import type { PlaneState } from './plane-state.ts'

const FORWARDING = { ip: 'net/ipv4/ip_forward', ip6: 'net/ipv6/conf/all/forwarding' } as const

const isOff = (key: string): boolean =>
  existsSync(`/proc/sys/${key}`) && readFileSync(`/proc/sys/${key}`, 'utf8').trim() === '0'

/**
 * Enables forwarding and enlarges the neighbour tables. First stores between which links the host did not forward,
 * because the next process could not tell.
 */
export async function prepareHost(kernel: Kernel, state: PlaneState): Promise<void> {
  const { links } = await kernel.observe('', 'brief')
  // Bridges lead to containers or virtual machines, whose program may enable forwarding later.
  const names = links.filter((link) => link.kind !== 'bridge' && link.master === 0).map((link) => link.name)
  const stored = state.store.loadUnrouted()
  const unrouted = (family: 'ip' | 'ip6'): readonly string[] =>
    stored?.[family] ?? (isOff(FORWARDING[family]) ? names : [])
  state.unrouted = { ip: unrouted('ip'), ip6: unrouted('ip6') }
  if (stored === undefined) state.store.saveUnrouted(state.unrouted)
  await kernel.run([
    { do: 'sysctl', ns: '', key: FORWARDING.ip, value: '1' },
    { do: 'neighbours.enlarge', entries: state.model().neighbourTableSize, tolerate: ['EROFS', 'EACCES', 'EPERM'] },
  ])
}
