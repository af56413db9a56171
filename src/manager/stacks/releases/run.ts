/** Holds a release during one transaction. Steps read their context from it, and record their changes in it. */
import type { VisitedPage } from '../../../../proto/gen/control.ts'
import {
  ReleaseService,
  StepKind,
  StepState,
  type Release,
  type ReleaseContent,
} from '../../../../proto/gen/objects.ts'
import type { ReleaseStep, Service, ServiceSpec } from '../../../../proto/gen/objects.ts'
import type { Random } from '../../../shared/base/random.ts'
import { type ReleaseCause, formatReleaseCause, findBlamedTaskId } from '../../../shared/causes/releases.ts'
import { shorten } from '../../history/changes.ts'
import type { WriteView } from '../../store/index.ts'
import type { ClusterUsage } from '../../loop/usage.ts'
import { isAwaited } from '../../volumes/index.ts'
import type { ObservationContext } from './model/observe.ts'
import { contentOf, findService, isChange } from './model/records.ts'
import { lackedWorkingVersion } from './model/unverified.ts'
import type { TrafficMemory } from './verifying/traffic-memory.ts'
import type { Writer } from './model/writes.ts'

/** Further notes are dropped. */
export const MAX_NOTES = 50

const MAX_ERROR_LENGTH = 1_000

/** `pages` is undefined until essaimd has responded, or the request has failed. */
export interface PageRequest {
  pages: readonly VisitedPage[] | undefined
}

interface PageMemory {
  /** From before the first change. */
  old?: PageRequest
  latest?: PageRequest
  retries: number
  retryAtMs?: number | undefined
}

/** The leader's observations of lost nodes and requests during one release. A new leader starts without them. */
export class RunMemory {
  /** When the new tasks first appeared to fail. */
  failsSinceMs: number | undefined
  outageUntilMs = 0
  /** The ids of the stack's nodes that were down in the last round. */
  lostNodes = ''
  /** The time until which crashes are ignored, by step name. */
  readonly ignoreCrashesUntilMs = new Map<string, number>()
  /** The traffic of updated services, by step name. */
  readonly traffic = new Map<string, TrafficMemory>()
  /** The traffic of whole routes, by service name. */
  readonly routes = new Map<string, TrafficMemory>()
  /** The stack's current stage, and when this leader first saw it. */
  stage = { name: '', sinceMs: 0 }
  /** When bad responses were last discarded. */
  ignoredAtMs = 0
  hasCheckedRecovery = false
  readonly pages: PageMemory = { retries: 0 }
}

export interface RunContext extends ObservationContext {
  readonly view: WriteView
  readonly random: Random
  readonly usage: Pick<ClusterUsage, 'reports'>
  /** Returns the time since the node's last heartbeat; Infinity if this leader has had none. */
  silenceMs(nodeId: string): number
  memoryOf(release: Release): RunMemory
  /** Returns undefined if essaimd cannot be asked. Only the loop has this function. */
  requestPages?(stack: string, urls: readonly string[]): PageRequest | undefined
  /** The current time by this machine's clock, for dates that users see. */
  readonly dateMs: number
}

export class Run {
  readonly context: RunContext
  readonly view: WriteView
  readonly nowMs: number
  readonly awakeSinceMs: number
  readonly content: ReleaseContent
  readonly writer: Writer
  readonly memory: RunMemory
  #release: Release
  #stored: Release

  constructor(context: RunContext, release: Release) {
    const { view, random, nowMs } = context
    const { stack, number, user, deployerId } = release
    this.context = context
    this.view = view
    this.nowMs = nowMs
    this.awakeSinceMs = context.awakeSinceMs
    this.content = contentOf(view, release)
    this.writer = { view, random, nowMs, stack, number, user, deployerId }
    this.memory = context.memoryOf(release)
    this.#release = release
    this.#stored = release
  }

  get release(): Release {
    return this.#release
  }

  entryOf(name: string): ReleaseService {
    return this.content.services.find((each) => each.name === name) ?? ReleaseService.create({ name })
  }

  /** Returns the step that creates, updates or removes the service. */
  changeOf(name: string): ReleaseStep | undefined {
    return this.#release.steps.find((step) => step.name === name && isChange(step))
  }

  /** Returns true if the service did not exist before the release. */
  creates(name: string): boolean {
    return this.entryOf(name).before === undefined
  }

  /** Returns true if the service is new, or was stopped or unverified before the release. */
  lacksWorkingVersion(name: string): boolean {
    return this.creates(name) || lackedWorkingVersion(this.entryOf(name))
  }

  /**
   * Records the spec that the rollback gives a service that stays. No release has verified it, so it must not count as
   * a working version, whose tasks the rollback would wait for.
   */
  recordRestoredSpec(name: string, before: ServiceSpec): void {
    const content = contentOf(this.view, this.#release)
    const services = content.services.map((entry) =>
      entry.name === name ? { ...entry, before, wasUnverified: true } : entry,
    )
    this.view.update('releaseContent', { ...content, services })
  }

  /** Returns true for the step of a job that services wait for. */
  isMigration({ kind, name }: ReleaseStep): boolean {
    return kind === StepKind.JOB && isAwaited(this.entryOf(name), this.content.services)
  }

  serviceOf(name: string): Service | undefined {
    return findService(this.view, this.#release.stack, name)
  }

  change(fields: Partial<Release>): void {
    this.#release = { ...this.#release, ...fields }
  }

  /** Updates the step that has the same kind and name. */
  changeStep({ kind, name }: ReleaseStep, fields: Partial<ReleaseStep>): void {
    const isIt = (step: ReleaseStep): boolean => step.kind === kind && step.name === name
    this.change({ steps: this.#release.steps.map((step) => (isIt(step) ? { ...step, ...fields } : step)) })
  }

  start(step: ReleaseStep, serviceId = ''): void {
    this.changeStep(step, { state: StepState.RUNNING, startedAtMs: this.nowMs, serviceId })
  }

  end(step: ReleaseStep, state: StepState = StepState.DONE): void {
    this.changeStep(step, { state })
  }

  /** Records why the release has failed or was cancelled. */
  setCause(cause: ReleaseCause): void {
    const bounded = 'quote' in cause ? { ...cause, quote: shorten(cause.quote ?? '', MAX_ERROR_LENGTH) } : cause
    this.change({
      error: shorten(formatReleaseCause(bounded), MAX_ERROR_LENGTH),
      failedTaskId: findBlamedTaskId(cause),
      causeJson: JSON.stringify(bounded),
      ...(findBlamedTaskId(cause) !== this.#release.failedTaskId && { lastLines: undefined }),
    })
  }

  /** Adds a note for the user. Viewers can read notes, so the text must hold no secret. */
  note(text: string): void {
    const notes = [...new Set([...this.#release.notes, text])].slice(0, MAX_NOTES)
    if (notes.length > this.#release.notes.length) this.change({ notes })
  }

  /** Writes the release if it has changed. */
  save(): void {
    if (this.#release === this.#stored) return
    this.view.update('release', this.#release)
    this.#release = this.#stored = this.view.get('release', this.#release.id) ?? this.#release
  }
}
