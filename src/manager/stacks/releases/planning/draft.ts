/** Collects the changes and effects of a plan while the planner works on a draft of the store. */
import type { ReleaseContent_Reference as Reference, RestorePoint } from '../../../../../proto/gen/objects.ts'
import type { PointFacts } from '../../../../../proto/gen/releases.ts'
import type { ReleaseChange, ReleasePlan } from '../../../../shared/api-types/releases.ts'
import { naming } from '../../../../shared/base/errors.ts'
import { requireAllowed, type ReleaseEffect } from '../../../../shared/risks/index.ts'
import type { Actor } from '../../../control/access/as-user.ts'
import type { SamplesByNode } from '../../../placement/index.ts'
import type { WriteView } from '../../../store/index.ts'
import { OverlapBudget } from '../../../task-rules/overlap-budget.ts'
import type { VariableRecord } from '../model/variable-record.ts'
import { actorOf, type Writer } from '../model/writes.ts'
import { wasLeftover, type Leftover } from './mentioned.ts'

/**
 * A write that needs no step, such as creating a secret. It is made when the release is stored.
 * @param whole the store without the user's restrictions, for objects that only the leader writes
 */
export type Preparation = (actor: Actor, whole: WriteView) => void

/** The source of the specs: the request, an earlier release, or the running services with new variable values. */
export type DraftKind = 'desired' | 'rollback' | 'variables'

export class Draft {
  readonly writer: Writer
  /** The images to which the user has proven access. */
  readonly images: string[]
  readonly kind: DraftKind
  readonly memory: OverlapBudget
  variables: VariableRecord | undefined
  /** The stack whose data the release copies, or ''. */
  dataFrom = ''
  /** The services that the release leaves unchanged. The user needs no permission to deploy their specs. */
  readonly untouched = new Set<string>()
  /** The running services that the release takes down, so that it can replace their network. */
  readonly takenDown = new Set<string>()
  /** True if the user has chosen some services of the Compose files. */
  isPartial = false
  /** The services that the Compose files have, but the request does not. They stay exactly as they are. */
  omitted: ReadonlySet<string> = new Set()
  /** Set for a user's deployment, which starts the replicas that have ended. A push or a command does not. */
  userStart: { readonly confirmed: readonly string[] } | undefined
  /** The finished services that such a deployment skips, for lack of consent. */
  readonly unrepeated: string[] = []
  /** See point-facts.ts. */
  pointFacts: PointFacts | undefined
  /** The restore points that `rollback --data` restores. */
  readonly restored: RestorePoint[] = []
  readonly changes: ReleaseChange[] = []
  readonly hostDirectories: NonNullable<ReleasePlan['NewHostDirectories']>[number][] = []
  readonly preparations: Preparation[] = []
  /** As in `ReleaseContent`. */
  readonly created: Reference[] = []
  readonly obsolete: Reference[] = []
  readonly #effects: ReleaseEffect[] = []

  constructor(writer: Writer, images: string[], kind: DraftKind, samples: SamplesByNode) {
    this.writer = writer
    this.images = images
    this.kind = kind
    this.memory = new OverlapBudget(writer.view, samples)
  }

  get isRollback(): boolean {
    return this.kind === 'rollback'
  }

  /**
   * Applies a write to the draft, and records it so that it is repeated when the release is stored.
   * @param subject names the object in errors, such as `secret shop_key`
   * @throws the errors of `preparation` and `actorOf`
   */
  prepare(subject: string, preparation: Preparation): void {
    naming(subject, () => this.prepareAll(preparation))
  }

  /** As `prepare`, for a write of several objects. It names them in its errors itself. */
  prepareAll(preparation: Preparation): void {
    preparation(actorOf(this.writer), this.writer.view)
    this.preparations.push(preparation)
  }

  get effects(): readonly ReleaseEffect[] {
    return this.#effects
  }

  /**
   * Adds effects to the plan. The table in src/shared/risks decides whether each becomes a question or a warning.
   * @throws failed-precondition if the table refuses an effect, so that planning does not continue after it
   */
  report(...effects: readonly ReleaseEffect[]): void {
    effects.forEach(requireAllowed)
    this.#effects.push(...effects)
  }

  /** Reports an object of the stack that the Compose file no longer has. Only a deployment reads that file. */
  reportLeftover(leftover: Leftover): void {
    if (this.kind !== 'desired' || wasLeftover(this.writer, leftover)) return
    const { type, name, isNeeded } = leftover
    this.report({ kind: 'leftover', type, name, isNeeded })
  }
}
