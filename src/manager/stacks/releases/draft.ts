/** What the parts of the planner collect while they change a draft of the store. */
import type { ReleaseContent_Reference as Reference, RestorePoint } from '../../../../proto/gen/objects.ts'
import type { VariablesTarget } from '../../../../proto/gen/releases.ts'
import type { ReleaseChange } from '../../../shared/api-types/releases.ts'
import { naming } from '../../../shared/base/errors.ts'
import type { Actor } from '../../control/as-user.ts'
import type { SamplesByNode } from '../../placement/index.ts'
import { OverlapBudget } from '../../task-rules/overlap-budget.ts'
import type { Risk } from './consent.ts'
import type { VariableRecord } from './variables/record.ts'
import { actorOf, type Writer } from './writes.ts'

/** A write that affects no task, such as creating a secret. It is made when the release is stored. */
export type Preparation = (actor: Actor) => void

/** Where the specs come from: the request, an earlier release, or what runs with new values of its variables. */
export type DraftKind = 'wanted' | 'rollback' | 'variables'

export class Draft {
  readonly writer: Writer
  /** The images that the user has proven. */
  readonly images: string[]
  readonly kind: DraftKind
  readonly memory: OverlapBudget
  variables: VariableRecord | undefined
  /** For each service to which the leader gives other values: the deployers who have chosen these, or their templates. */
  readonly variableAuthors = new Map<string, readonly string[]>()
  /** The new images that these deployers may use too. */
  imageProofs: VariablesTarget['proofs'] = []
  /** The services that stay as they are, also if the user could not deploy them. */
  readonly untouched = new Set<string>()
  /** The points to which a rollback with data returns. */
  readonly restored: RestorePoint[] = []
  /** Warnings that also stay in the release's history. */
  readonly notes: string[] = []
  readonly changes: ReleaseChange[] = []
  readonly warnings: string[] = []
  readonly questions: Risk[] = []
  readonly preparations: Preparation[] = []
  /** As in `ReleaseContent`. */
  readonly created: Reference[] = []
  readonly obsolete: Reference[] = []

  constructor(writer: Writer, images: string[], kind: DraftKind, samples: SamplesByNode) {
    this.writer = writer
    this.images = images
    this.kind = kind
    this.memory = new OverlapBudget(writer.view, samples)
  }

  get isRollback(): boolean {
    return this.kind === 'rollback'
  }

  /** Makes the write on the draft, and records it. @param subject such as `secret shop_key` */
  prepare(subject: string, preparation: Preparation): void {
    naming(subject, () => preparation(actorOf(this.writer)))
    this.preparations.push(preparation)
  }

  reportLeftover(kind: string, name: string): void {
    if (this.kind === 'wanted') this.warnings.push(`${kind} ${name} is not in the file; --prune removes it`)
  }
}
