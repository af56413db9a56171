/**
 * Stores the records that this node's manager reports while it leads (`src/manager/history`), and serves
 * `GET /history`.
 */
import { stripVTControlCharacters } from 'node:util'
import type { HistoryEvent } from '../../shared/api-types/history.ts'
import type { ControlClient } from '../../api/control-client.ts'
import { historyRoutes } from '../../api/routes/monitoring/history.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import { hidePasswords } from '../../shared/compose/variables/hide-values.ts'
import { HistoryWriter } from '../../monitoring/history/entries.ts'
import type { ManagerHistoryStore } from '../../monitoring/history/index.ts'
import type { Basics, NodePart } from '../node-part.ts'
import type { SwarmNode } from '../node/swarm.ts'
import { queryLoop } from '../queries/query-loop.ts'

const LAST_LINES = 10
/** Older lines would pass for the cause of the failure. */
const MAX_LINE_AGE_MS = 5 * 60_000
const MAX_LINE_BYTES = 300
/** Then the failure is stored with the lines that have arrived. A node whose tasks fail is often overloaded. */
const LOG_TIMEOUT_MS = 15_000

interface HistoryNeeds {
  readonly control: ControlClient
  readonly swarm: SwarmNode
  /** This part starts and stops it, so that it takes the last events. */
  readonly historyStore: ManagerHistoryStore
}

export function createHistoryPart(
  { clock, logger, faults }: Basics,
  { control, swarm, historyStore }: HistoryNeeds,
): NodePart {
  const stopping = new AbortController()
  const readLastLines = async (taskId: string): Promise<readonly string[]> => {
    const sinceMs = clock.wallMs() - MAX_LINE_AGE_MS
    const options = { follow: false, stdout: true, stderr: true, tail: LAST_LINES, sinceMs, untilMs: 0 }
    const signal = AbortSignal.any([stopping.signal, AbortSignal.timeout(LOG_TIMEOUT_MS)])
    let lines: readonly string[] = []
    try {
      for await (const reply of control.logs({ serviceIds: [], taskIds: [taskId], options }, signal))
        lines = [...lines, ...reply.lines.slice(-LAST_LINES).map(({ data }) => toSafeLine(data))].slice(-LAST_LINES)
    } catch (error) {
      logger.debug({ taskId, reason: messageOf(error) }, 'the last lines of a task are not available')
    }
    return lines
  }
  const writer = new HistoryWriter({ clock, historyStore, readLastLines })
  const loop = queryLoop(
    { clock, logger, faults, swarm },
    {
      name: 'history',
      watch: (signal) => control.watchHappenings({}, signal),
      async respond({ items }) {
        for (const { json, atMs, count, passwords } of items) {
          const hide = (text: string): string => hidePasswords(text, new Map(Object.entries(passwords)))
          const { Quote, ...event } = JSON.parse(json) as HistoryEvent
          writer.add({ ...event, ...(Quote !== undefined && { Quote: hide(Quote) }) }, atMs, count, hide)
        }
      },
    },
  )
  return {
    routes: historyRoutes({ historyStore, now: () => clock.wallMs() }),
    warnings: () => historyStore.warnings(),
    start() {
      historyStore.start()
      loop.kick()
    },
    async stop() {
      stopping.abort(new Error('essaimd stops'))
      await loop.stop()
      await writer.settle()
      await historyStore.stop()
    },
  }
}

function toSafeLine(data: Uint8Array): string {
  const text = stripVTControlCharacters(Buffer.from(data.subarray(0, MAX_LINE_BYTES)).toString())
  return toSafeText(text).trimEnd() + (data.length > MAX_LINE_BYTES ? '…' : '')
}
