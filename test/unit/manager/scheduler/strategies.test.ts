/** Each row names the node that a strategy prefers, and then the one that it avoids. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  binpack,
  pack,
  spread,
  type NodeLoad,
  type ServiceFacts,
  type Strategy,
} from '../../../../src/manager/scheduler/strategies.ts'

/** `own` is the number of the service's tasks on the node. */
type Load = Partial<NodeLoad> & { readonly own?: number }

const HALF_FULL: NodeLoad = {
  totalCpu: 100,
  totalMemory: 100,
  cpuHeadroom: 50,
  memoryHeadroom: 50,
  availableMemory: 50,
  activeTasks: 5,
  isCrowded: false,
  isDiskFilling: false,
}
const SERVICE: ServiceFacts = {
  footprint: { peakMemory: 20, currentMemory: 10, cpu: 10 },
  hasReservation: false,
  hasVolumes: false,
  replicas: 9,
  nodesInUse: 3,
  maxTasks: Infinity,
}
const RESERVING = { hasReservation: true }
const EMPTY = { memoryHeadroom: 100, cpuHeadroom: 100 }
const LARGE = { totalMemory: 1_000, memoryHeadroom: 1_000 }

const PREFERENCES: readonly (readonly [string, Strategy, Load, Load, Partial<ServiceFacts>?])[] = [
  ['binpack prefers more memory without a reservation', binpack, { memoryHeadroom: 60 }, {}],
  ['binpack prefers more CPU without a reservation', binpack, { cpuHeadroom: 60 }, {}],
  ['binpack counts memory more than CPU', binpack, { memoryHeadroom: 60 }, { cpuHeadroom: 80 }],
  ['binpack prefers fewer tasks among equal nodes', binpack, {}, { activeTasks: 6 }],
  ['binpack prefers fewer replicas among equal nodes', binpack, { own: 1 }, { own: 2 }],
  ['binpack avoids a crowded node', binpack, {}, { ...EMPTY, isCrowded: true }],
  [
    'binpack prefers a crowded node to one without room for the peak',
    binpack,
    { isCrowded: true, memoryHeadroom: 20 },
    { memoryHeadroom: 19 },
  ],
  ['binpack prefers less memory with a reservation', binpack, { memoryHeadroom: 20 }, {}, RESERVING],
  ['binpack prefers less CPU with a reservation', binpack, { cpuHeadroom: 10 }, {}, RESERVING],
  ['binpack fills no node beyond its CPU', binpack, EMPTY, { cpuHeadroom: 9 }, RESERVING],
  [
    'binpack prefers a lack of CPU to a lack of memory',
    binpack,
    { cpuHeadroom: 9, memoryHeadroom: 20 },
    { ...EMPTY, memoryHeadroom: 19 },
    RESERVING,
  ],
  [
    'binpack takes the emptiest node if none has room',
    binpack,
    { memoryHeadroom: 19 },
    { memoryHeadroom: 5 },
    RESERVING,
  ],
  [
    'binpack keeps volumes off a filling disk',
    binpack,
    { memoryHeadroom: 19 },
    { ...EMPTY, isDiskFilling: true },
    { hasVolumes: true },
  ],
  ['binpack ignores a filling disk without volumes', binpack, { ...EMPTY, isDiskFilling: true }, {}],
  [
    'binpack first spreads a service over three nodes',
    binpack,
    { memoryHeadroom: 19 },
    { ...EMPTY, own: 1 },
    { nodesInUse: 2 },
  ],
  ['binpack packs replicas once they are on three nodes', binpack, { memoryHeadroom: 20, own: 2 }, {}, RESERVING],
  [
    'binpack gives no node more than a third of the replicas',
    binpack,
    { own: 2 },
    { memoryHeadroom: 20, own: 3 },
    RESERVING,
  ],
  ['binpack ignores the third without a reservation', binpack, { ...EMPTY, own: 3 }, {}],
  ['binpack keeps a replacement as spread as before', binpack, { own: 1 }, { ...EMPTY, own: 2 }, { maxTasks: 1 }],
  [
    'binpack gives up the spread before it causes a kill',
    binpack,
    { own: 2, availableMemory: 10 },
    { availableMemory: 9 },
    { maxTasks: 1 },
  ],
  ['pack fills a large node first', pack, LARGE, { memoryHeadroom: 20 }],
  ['pack ignores the size of nodes with a reservation', pack, { memoryHeadroom: 20 }, LARGE, RESERVING],
  ['pack avoids a node whose memory is in use now', pack, EMPTY, { memoryHeadroom: 20, availableMemory: 9 }],
  ['spread counts replicas before other tasks', spread, { own: 1, activeTasks: 900 }, { own: 2, activeTasks: 2 }],
  ['spread prefers fewer tasks among equal nodes', spread, {}, { activeTasks: 6 }],
]

for (const [sentence, strategy, preferred, avoided, facts] of PREFERENCES)
  test(sentence, () => {
    const rank = ({ own = 0, ...load }: Load): number =>
      strategy({ ...HALF_FULL, ...load }, own, { ...SERVICE, ...facts })
    assert.ok(rank(preferred) < rank(avoided), `${rank(preferred)} against ${rank(avoided)}`)
  })
