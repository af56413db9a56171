/**
 * Adds the log of each service's first crash to a release that a client watches. A release tolerates the crashes of a
 * starting service for about a minute, and the user should not have to wait that long for the reason. The leader reads
 * the log, because a program that cannot start often logs its arguments, and only the leader knows all passwords.
 */
import type * as Json from '../../../shared/api-types/releases.ts'
import { bestEffort } from '../../../shared/base/best-effort.ts'
import { hidePasswords } from '../../../shared/compose/variables/hide-values.ts'
import type { Store } from '../../store/index.ts'
import { listStackPasswords } from './planning/variables/hide.ts'
import { readLastLines, type LogAccess } from './running/last-lines.ts'

/** Then the oldest log is dropped. A client that still watches its release has long since shown it. */
const MAX_KEPT_LOGS = 200

interface Reading {
  readonly crash: NonNullable<Json.ReleaseStep['Crash']>
  lines?: readonly string[]
}

export class CrashLines {
  readonly #parts: LogAccess & { readonly store: Store }
  /** By release and service. */
  readonly #readings = new Map<string, Reading>()

  constructor(parts: LogAccess & { readonly store: Store }) {
    this.#parts = parts
  }

  /** Logs are read in the background, as a node may be slow. So a crash has its lines only in a later call. */
  addTo(release: Json.Release): Json.Release {
    const Steps = release.Steps.map((step) => {
      if (step.Crash === undefined) return step
      const first = step.Crash
      const key = JSON.stringify([release.Stack, release.CreatedAt, step.Name])
      const { crash, lines } = this.#readings.getOrInsertComputed(key, () => this.#read(release.Stack, first))
      return lines === undefined ? step : { ...step, Crash: { ...crash, Lines: lines } }
    })
    for (const key of this.#readings.keys()) if (this.#readings.size > MAX_KEPT_LOGS) this.#readings.delete(key)
    return { ...release, Steps }
  }

  #read(stack: string, crash: Reading['crash']): Reading {
    const reading: Reading = { crash }
    void bestEffort("read a crashed task's log", async () => {
      // The reading ends by its own timeout, and not with the call that has started it.
      const text = await readLastLines(this.#parts, crash.TaskID, new AbortController().signal)
      const passwords = this.#parts.store.view((view) => listStackPasswords(view, stack))
      reading.lines = text === '' ? [] : text.split('\n').map((line) => hidePasswords(line, passwords))
    })
    return reading
  }
}
