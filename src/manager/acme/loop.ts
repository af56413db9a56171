/** The leader's loop for certificates. It plans whenever the store changes or a step is due, and runs the steps. */
import { isDeepStrictEqual } from 'node:util'
import { sleepUnlessAborted } from '../../shared/base/clock.ts'
import { readDate } from '../../shared/base/dates.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { isBug } from '../../shared/base/faults.ts'
import { AcmeSettings, type Node, type Service } from '../../../proto/gen/objects.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { routeLabels } from '../../shared/http-routes/index.ts'
import { RoundLoop, type Cleanup } from '../loop/round-loop.ts'
import type { Change, LeaderLoop, ReadView } from '../store/contract.ts'
import type { AcmeComponents } from './orders.ts'
import { planCertificates, type PlanInput, type CertificateStep } from './plan.ts'
import { acmeSettingsOf, directoryOf } from './settings.ts'
import { desiredNames } from './desired-names.ts'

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

class AcmeLoop extends RoundLoop {
  readonly #components: AcmeComponents
  /** Steps outlast their round, so that a slow order delays no other. */
  readonly #running = new Map<CertificateStep, RunningStep>()

  constructor(components: AcmeComponents) {
    super(components, { name: 'acme' })
    this.#components = components
  }

  override async stop(): Promise<void> {
    await super.stop()
    for (const { abort } of this.#running.values()) abort.abort()
    await Promise.all([...this.#running.values()].map(({ ended }) => ended))
  }

  protected follow(): readonly Cleanup[] {
    this.onChange((change, view) => {
      if (affectsPlan(change) && view.cluster()?.http) this.wakeWithin(GATHER_MS)
    })
    return []
  }

  protected async round(): Promise<void> {
    const input = this.#components.store.view((view) => this.#inputOf(view))
    const revision = input.settings?.revision
    for (const running of this.#running.values()) if (running.revision !== revision) running.abort.abort()
    const { steps, wakeInMs } = planCertificates(input)
    for (const step of steps) {
      const abort = new AbortController()
      this.#running.set(step, { revision, abort, ended: this.#run(step, abort.signal) })
    }
    if (wakeInMs < Infinity) this.wakeWithin(Math.min(wakeInMs, MAX_SLEEP_MS))
  }

  #inputOf(view: ReadView): PlanInput {
    const settings = acmeSettingsOf(view)
    return {
      settings,
      account: settings && view.get('acmeAccount', directoryOf(settings)),
      desired: desiredNames(view),
      certificates: new Map([...view.list('acmeCertificate')].map((certificate) => [certificate.id, certificate])),
      running: [...this.#running.keys()],
      nowMs: this.#components.store.clock.wallMs(),
      dateMs: this.#components.clock.wallMs(),
      earliestDateMs: readDate(this.#components.clock).earliestMs,
    }
  }

  async #run(step: CertificateStep, signal: AbortSignal): Promise<void> {
    const { store, clock, logger } = this.#components
    const settings = store.view((view) => view.cluster()?.http?.acme) ?? AcmeSettings.create()
    try {
      // Only a leader that has something to order loads the libraries for ACME.
      const { applyStep } = await import('./orders.ts')
      await applyStep({ ...this.#components, settings, signal }, step)
    } catch (error) {
      if (isBug(error)) store.faults.note({ part: 'ordering of certificates' }, error)
      else if (!signal.aborted)
        logger.warn({ ...step, error: messageOf(error) }, 'cannot store the state of a certificate')
      await sleepUnlessAborted(clock, UNRECORDED_FAILURE_MS, signal)
    }
    this.#running.delete(step)
    this.wakeWithin(GATHER_MS)
  }
}

/** Returns the parts of a service that decide which names it needs certificates for. */
function routingOf({ spec }: Service): unknown {
  const { name, labels = {} } = spec?.annotations ?? {}
  return [name, ownerOf(labels), routeLabels(labels), spec?.endpoint]
}

function affectsPlan({ kind, object, previous }: Change): boolean {
  if (kind === 'service' && previous !== undefined)
    return !isDeepStrictEqual(routingOf(object as Service), routingOf(previous as Service))
  if (kind !== 'node') return kind === 'cluster' || kind === 'service' || kind === 'secret'
  return [object, previous].some((node) => ((node as Node | undefined)?.description?.httpDomains.length ?? 0) > 0)
}
