/** Removes registry credentials, webhook tokens, the data of secrets and the cluster's keys from replies. */
import type { Secret, Service, ServiceSpec, StoreAction, Task, TaskSpec } from '../../../proto/gen/objects.ts'
import { containerOf } from '../facts/service-state.ts'
import type { ReadView } from '../store/contract.ts'

/** Enough for a private key. The limit bounds the time that hiding the lines takes. */
const MAX_SECRET_LINES = 100

/** Returns the lines of all secrets, variables of stacks, and environment variables that services have or just had. */
export function listSecretLines(view: ReadView): readonly string[] {
  const specs = [...view.list('service')].flatMap(({ spec, previousSpec }) => [spec, previousSpec])
  const values = [
    ...[...view.list('secret')].map(({ spec }) => spec?.data.toString() ?? ''),
    ...[...view.list('stackVariables')].flatMap((variables) => Object.values(variables.values)),
    ...specs.flatMap((spec) => containerOf(spec)?.env ?? []).map((entry) => entry.replace(/^[^=]*=?/, '')),
  ]
  return [...new Set(values.flatMap((value) => value.split('\n', MAX_SECRET_LINES)).map((line) => line.trim()))]
}

export function redactService(service: Service): Service {
  return {
    ...service,
    spec: redactSpec(service.spec),
    previousSpec: redactSpec(service.previousSpec),
    imageUpdate: service.imageUpdate && { ...service.imageUpdate, webhookToken: '' },
  }
}

export function redactTask(task: Task): Task {
  return { ...task, spec: task.spec && redactTaskSpec(task.spec) }
}

export function redactSecret(secret: Secret): Secret {
  return { ...secret, spec: secret.spec && { ...secret.spec, data: Buffer.alloc(0) } }
}

export function redactAction(action: StoreAction): StoreAction {
  const { target } = action
  if (target?.$case === 'service')
    return { ...action, target: { $case: 'service', value: redactService(target.value) } }
  if (target?.$case === 'task') return { ...action, target: { $case: 'task', value: redactTask(target.value) } }
  if (target?.$case === 'secret') return { ...action, target: { $case: 'secret', value: redactSecret(target.value) } }
  if (target?.$case === 'cluster') {
    const value = {
      ...target.value,
      rootCa: undefined,
      unlockKey: '',
      backup: undefined,
      alerts: undefined,
      api: target.value.api && { ...target.value.api, caKeyPem: '' },
      spec: target.value.spec && { ...target.value.spec, signingCaKeyPem: '' },
    }
    return { ...action, target: { $case: 'cluster', value } }
  }
  return action
}

function redactSpec(spec: ServiceSpec | undefined): ServiceSpec | undefined {
  return spec && { ...spec, task: spec.task && redactTaskSpec(spec.task) }
}

export function redactTaskSpec(spec: TaskSpec): TaskSpec {
  if (spec.runtime?.$case !== 'container' || spec.runtime.value.registryAuth === '') return spec
  return { ...spec, runtime: { $case: 'container', value: { ...spec.runtime.value, registryAuth: '' } } }
}
