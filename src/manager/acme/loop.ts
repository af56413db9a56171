/** The leader's loop for certificates. It plans whenever the store changes or a step is due, and runs the steps. */
import { sleep, type Timer } from '../../base/clock.ts'
import { messageOf } from '../../base/errors.ts'
import { AcmeSettings, type Node } from '../../../proto/gen/objects.ts'
import type { Change, LeaderLoop, ReadView } from '../store/contract.ts'
import type { AcmeComponents } from './orders.ts'
import { planCertificates, type PlanInput, type Step } from './plan.ts'
import { acmeSettingsOf, directoryOf } from './settings.ts'
import { wantedNames } from './wanted.ts'

/** Changes within this time share a plan, which reads all services and nodes. */
const GATHER_MS = 100
/** Longest sleep while something is scheduled. The machine's clock may be set meanwhile. */
const MAX_SLEEP_MS = 60_000
/** Pause after a step that could not even store its failure. */
const UNRECORDED_FAILURE_MS = 5_000

export function createAcmeLoop(components: AcmeComponents): LeaderLoop {
  return new AcmeLoop(components)
}

interface RunningStep {
  readonly revision: number | undefined
  readonly abort: AbortController
  readonly ended: Promise<void>
}

class AcmeLoop implements LeaderLoop {
  readonly name = 'acme'
  readonly #components: AcmeComponents
  readonly #running = new Map<Step, RunningStep>()
  /** Set while the loop is started. */
  #unsubscribe: (() => void) | undefined
  #gathering: Timer | undefined
  #sleeping: Timer | undefined

  constructor(components: AcmeComponents) {
    this.#components = components
  }

  async start(): Promise<void> {
    this.#unsubscribe ??= this.#components.store.onCommit(({ changes }) => {
      if (changes.some(affectsPlan)) this.#planSoon()
    })
    this.#planSoon()
  }

  async stop(): Promise<void> {
    this.#unsubscribe?.()
    this.#gathering?.clear()
    this.#sleeping?.clear()
    this.#unsubscribe = this.#gathering = undefined
    for (const { abort } of this.#running.values()) abort.abort()
    await Promise.all([...this.#running.values()].map(({ ended }) => ended))
  }

  #planSoon(): void {
    const { store, clock } = this.#components
    if (!this.#unsubscribe || !store.view((view) => view.cluster()?.http)) return
    this.#gathering ??= clock.after(GATHER_MS, () => {
      this.#gathering = undefined
      this.#plan()
    })
  }

  #plan(): void {
    const { store, clock } = this.#components
    const input = store.view((view) => this.#inputOf(view))
    const revision = input.settings?.revision
    for (const running of this.#running.values()) if (running.revision !== revision) running.abort.abort()
    const { steps, wakeInMs } = planCertificates(input)
    for (const step of steps) {
      const abort = new AbortController()
      this.#running.set(step, { revision, abort, ended: this.#run(step, abort.signal) })
    }
    this.#sleeping?.clear()
    if (wakeInMs < Infinity) this.#sleeping = clock.after(Math.min(wakeInMs, MAX_SLEEP_MS), () => this.#planSoon())
  }

  #inputOf(view: ReadView): PlanInput {
    const settings = acmeSettingsOf(view)
    return {
      settings,
      account: settings && view.get('acmeAccount', directoryOf(settings)),
      wanted: wantedNames(view),
      certificates: new Map([...view.list('acmeCertificate')].map((certificate) => [certificate.id, certificate])),
      running: [...this.#running.keys()],
      nowMs: this.#components.store.clock.wallMs(),
      dateMs: this.#components.clock.wallMs(),
    }
  }

  async #run(step: Step, signal: AbortSignal): Promise<void> {
    const { store, clock, logger } = this.#components
    const settings = store.view((view) => view.cluster()?.http?.acme) ?? AcmeSettings.create()
    try {
      // Only a leader that has something to order loads the ACME library.
      const { applyStep } = await import('./orders.ts')
      await applyStep({ ...this.#components, settings, signal }, step)
    } catch (error) {
      if (!signal.aborted) logger.warn({ ...step, error: messageOf(error) }, 'the state of a certificate is not stored')
      await sleep(clock, UNRECORDED_FAILURE_MS, signal).catch(() => undefined)
    }
    this.#running.delete(step)
    this.#planSoon()
  }
}

function affectsPlan({ kind, object, previous }: Change): boolean {
  if (kind !== 'node') return kind === 'cluster' || kind === 'service' || kind === 'secret'
  return [object, previous].some((node) => ((node as Node | undefined)?.description?.httpDomains.length ?? 0) > 0)
}
