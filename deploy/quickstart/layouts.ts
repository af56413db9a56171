/** The nodes and ports of `quickstart.sh up` and `quickstart.sh bare`. */
import { DEMO_NODES } from './demo.ts'
import type { Layout } from './hosts.ts'

export type LayoutName = 'up' | 'bare'

const WEB_PORTS = Array.from({ length: 10 }, (_, index) => 8080 + index)
/** The common courses publish these, and then open them on localhost. */
const COURSE_PORTS = [3000, 5000, 8000, 8001, ...WEB_PORTS, 9999]

const toSamePorts = (ports: readonly number[]) => ports.map((port) => [port, port] as const)

/** Docker cannot publish more ports of a running container, so the lists are fixed. A Mac keeps port 80 for root. */
export const LAYOUTS: Readonly<Record<LayoutName, Layout>> = {
  up: {
    nodes: DEMO_NODES,
    ports: new Map([...toSamePorts(WEB_PORTS), [8000, 80], [8443, 443]]),
  },
  bare: {
    nodes: [
      { name: 'node1', octet: 11 },
      { name: 'node2', octet: 12 },
      { name: 'node3', octet: 13 },
    ],
    ports: new Map([...toSamePorts(COURSE_PORTS), [8880, 80], [8443, 443]]),
  },
}
