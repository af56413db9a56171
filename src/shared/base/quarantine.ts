/**
 * Keeps track of records that are corrupt or cannot be read. Their files stay where they are, and are read again until
 * they are intact or deleted. Meanwhile their store must keep their names and data (docs/design/failed-calls.md).
 */
import { dataLoss, failedPrecondition, type EssaimError } from './errors.ts'
import type { ReadResult } from './read-state.ts'
import { RetryList, type Retry } from './retry-list.ts'

export interface RecordSubject {
  /** Such as `volume db`. */
  readonly name: string
  readonly path: string
  /** The fix for a user who has no copy of the file. It continues "restore the file, or". */
  readonly fix: string
}

export class RecordQuarantine extends RetryList {
  constructor(components: ConstructorParameters<typeof RetryList>[0]) {
    super(components, 'quarantine')
  }

  /** Calls `load`. If that throws, the key is quarantined until a later call succeeds. */
  load(key: string, subject: RecordSubject, load: () => void): void {
    try {
      load()
    } catch (error) {
      this.add(key, error, toQuarantineRetry(subject, load))
    }
  }

  /** Does the same as `load`, for asynchronous work. */
  loadAsync(key: string, subject: RecordSubject, load: () => Promise<void>): Promise<void> {
    return this.run(key, toQuarantineRetry(subject, load))
  }
}

/** The reason comes last, because a node's report cuts long texts. */
export function toQuarantineRetry({ name, path, fix }: RecordSubject, work: Retry['work']): Retry {
  return {
    work,
    readsRecord: true,
    describe: (reason) => `${name} is quarantined: restore ${path}, or ${fix} (${reason.replace(` ${path}`, '')})`,
  }
}

/** Returns the record, or undefined if it is absent. @throws data-loss `record-corrupt` */
export function requireIntact<T>(result: ReadResult<T>): T | undefined {
  if (result.state === 'corrupt') throw dataLoss('record-corrupt', `corrupt: ${result.reason}`)
  return result.value
}

/** Returns the error for a request that needs a quarantined record. */
export function quarantined(name: string): EssaimError {
  return failedPrecondition('record-quarantined', `${name} is quarantined, because its record cannot be read`, {
    hint: '"docker info" on this node says how to fix that',
  })
}
