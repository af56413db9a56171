/**
 * What a board could not compute because of a fault.
 *
 * A node deletes whatever a complete set of assignments lacks. So each such set names these omissions, and the node
 * keeps what it has of them.
 */
import type { KeptAssignments } from '../../../../proto/gen/dispatcher.ts'
import type { FaultObject, FaultSite, Faults } from '../../../shared/base/faults.ts'

/** Items that depend on many objects, and are computed together. */
export type AssignmentSection = 'http' | 'nodeAddresses'

const PARTS: Readonly<Record<AssignmentSection, string>> = {
  http: 'assignments of routes',
  nodeAddresses: "assignments of the nodes' addresses",
}

/** Runs the work for one object. Returns false if it has thrown. */
export type Attempt = (object: FaultObject, work: () => void) => boolean

export class Omissions {
  readonly objects = new Map<string, FaultObject>()
  readonly sections = new Set<AssignmentSection>()
  /** Usually the ids of `objects`. A task that must stop is not kept, and one that must wait has no fault. */
  readonly keptIds = new Set<string>()
  readonly #faults: Faults
  readonly #onFault: () => void
  #failures = 0

  constructor(faults: Faults, onFault: () => void) {
    this.#faults = faults
    this.#onFault = onFault
  }

  readonly attempt: Attempt = (object, work) => {
    if (this.#run(toSite(object), work)) return true
    this.objects.set(object.id, object)
    this.keptIds.add(object.id)
    return false
  }

  /** A section that has failed may be half updated, so it stays as it is until the board is replaced. */
  attemptSection(section: AssignmentSection, work: () => void): void {
    if (this.sections.has(section)) return
    if (!this.#run(toSite(section), work)) this.sections.add(section)
  }

  /** Returns true if `work` neither throws nor has a failed attempt. */
  succeeds(subject: FaultObject | AssignmentSection, work: () => void): boolean {
    const before = this.#failures
    this.#run(toSite(subject), work)
    return this.#failures === before
  }

  get isEmpty(): boolean {
    return this.objects.size === 0 && this.sections.size === 0
  }

  /** Returns undefined if nothing is omitted. */
  toKept(): KeptAssignments | undefined {
    if (this.keptIds.size === 0 && this.sections.size === 0) return undefined
    const { sections } = this
    return { ids: [...this.keptIds], http: sections.has('http'), nodeAddresses: sections.has('nodeAddresses') }
  }

  /** Ends the faults, except those that the next board has too. */
  end(next?: Omissions): void {
    for (const [id, object] of this.objects) if (next?.objects.has(id) !== true) this.#faults.clear(toSite(object))
    for (const each of this.sections) if (next?.sections.has(each) !== true) this.#faults.clear(toSite(each))
  }

  /** Unlike in a `Bulkhead`, success ends no fault. Only a new board does, because this one may be half updated. */
  #run(site: FaultSite, work: () => void): boolean {
    try {
      work()
      return true
    } catch (error) {
      this.#failures += 1
      this.#faults.record(site, error)
      this.#onFault()
      return false
    }
  }
}

const toSite = (subject: FaultObject | AssignmentSection): FaultSite =>
  typeof subject === 'string' ? { part: PARTS[subject] } : { part: 'assignments', object: subject }
