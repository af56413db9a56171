/** Reads the counters of the whole machine from /proc. */
import { readFileSync } from 'node:fs'
import type { ResourceCounters } from '../../../shared/base/resource-counters.ts'

/** Bridges, tunnels and VLANs would count the traffic of these interfaces again. */
const PHYSICAL_INTERFACE = /^ *(?:eth|en|wl|ww|ib|venet)\w*: *(\d+)(?: +\d+){7} +(\d+)/gm
const US_PER_TICK = 10_000

export function readMachine(read = (path: string): string => readFileSync(path, 'latin1')): ResourceCounters {
  const [user = 0, nice = 0, system = 0, , , irq = 0, softIrq = 0] = (/^cpu +(.*)/.exec(read('/proc/stat'))?.[1] ?? '')
    .split(' ')
    .map(Number)
  const kibTable = read('/proc/meminfo') + read('/proc/vmstat')
  const bytes = (name: string): number => Number(new RegExp(`^${name}:? +(\\d+)`, 'm').exec(kibTable)?.[1] ?? 0) * 1_024
  const interfaces = [...read('/proc/net/dev').matchAll(PHYSICAL_INTERFACE)]
  return {
    cpuUs: (user + nice + system + irq + softIrq) * US_PER_TICK,
    memoryBytes: bytes('MemTotal') - bytes('MemAvailable'),
    readBytes: bytes('pgpgin'),
    writtenBytes: bytes('pgpgout'),
    receivedBytes: interfaces.reduce((sum, [, received]) => sum + Number(received), 0),
    sentBytes: interfaces.reduce((sum, [, , sent]) => sum + Number(sent), 0),
  }
}
