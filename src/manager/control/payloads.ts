/** Handlers for secrets and configs. They differ in their names, limits and replies. */
import type {
  ConfigList,
  CreateConfigRequest,
  CreateSecretRequest,
  Empty,
  GetRequest,
  ListRequest,
  RemoveRequest,
  SecretList,
  UpdateConfigRequest,
  UpdateSecretRequest,
} from '../../../proto/gen/control.ts'
import type { ConfigSpec, SecretSpec, Annotations, Config, Secret } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import { keepCertificates, secretsUsedBy, validateOwnCertificate } from '../acme/index.ts'
import type { ReadView, WriteView } from '../store/contract.ts'
import { requireSpecSeen } from '../store/spec-lock.ts'
import { ListFilters } from './filters.ts'
import type { ControlParts } from './parts.ts'
import { redactSecret } from './redact.ts'
import { find } from './references.ts'
import { requireFreeName } from './refusals.ts'
import { badField } from '../../shared/validation/bad-field.ts'
import { validateConfigSpec, validateSecretSpec } from '../../shared/validation/payloads.ts'

/** @throws invalid-argument `bad-spec`; not-implemented `secret-driver` */
export function addSecret(view: WriteView, id: string, spec: SecretSpec | undefined): void {
  validateSecretSpec(spec)
  validateOwnCertificate(spec)
  checkName(view, 'secret', spec.annotations)
  view.create('secret', { id, meta: undefined, spec })
}

/** @throws invalid-argument `bad-spec` */
export function addConfig(view: WriteView, id: string, spec: ConfigSpec | undefined): void {
  validateConfigSpec(spec)
  checkName(view, 'config', spec.annotations)
  view.create('config', { id, meta: undefined, spec })
}

const FILTER_KEYS = ['id', 'name', 'names', 'label']

export function secretHandlers({ store, random, systemClock = store.clock }: ControlParts) {
  return {
    async createSecret({ spec }: CreateSecretRequest): Promise<Secret> {
      const id = newClusterObjectId(random)
      await store.update((view) => addSecret(view, id, spec))
      return store.view((view) => redactSecret(find(view, 'secret', id)))
    },

    async getSecret({ reference }: GetRequest): Promise<Secret> {
      return store.view((view) => redactSecret(find(view, 'secret', reference)))
    },

    async listSecrets(request: ListRequest): Promise<SecretList> {
      const filters = new ListFilters(request, FILTER_KEYS)
      return store.view((view) => ({
        secrets: [...view.list('secret')].filter((secret) => matches(secret, filters)).map(redactSecret),
      }))
    },

    async updateSecret({ reference, version, spec }: UpdateSecretRequest): Promise<Secret> {
      const id = await store.update((view) => {
        const secret = relabeled(find(view, 'secret', reference), version, spec)
        validateOwnCertificate(secret.spec)
        keepCertificates(view, nameOf(secret), systemClock.wallMs(), () => view.update('secret', secret))
        return secret.id
      })
      return store.view((view) => redactSecret(find(view, 'secret', id)))
    },

    async removeSecret({ reference }: RemoveRequest): Promise<Empty> {
      await store.update((view) => {
        const remove = (): void => removeUnused(view, 'secret', reference, (id) => view.remove('secret', id))
        keepCertificates(view, nameOf(find(view, 'secret', reference)), systemClock.wallMs(), remove)
      })
      return {}
    },
  }
}

export function configHandlers({ store, random }: ControlParts) {
  return {
    async createConfig({ spec }: CreateConfigRequest): Promise<Config> {
      const id = newClusterObjectId(random)
      await store.update((view) => addConfig(view, id, spec))
      return store.view((view) => find(view, 'config', id))
    },

    async getConfig({ reference }: GetRequest): Promise<Config> {
      return store.view((view) => find(view, 'config', reference))
    },

    /** Returns the configs without their data, because all data together may exceed the size limit of a reply. */
    async listConfigs(request: ListRequest): Promise<ConfigList> {
      const filters = new ListFilters(request, FILTER_KEYS)
      return store.view((view) => ({
        configs: [...view.list('config')].filter((config) => matches(config, filters)).map(withoutData),
      }))
    },

    async updateConfig({ reference, version, spec }: UpdateConfigRequest): Promise<Config> {
      const id = await store.update((view) => {
        const config = find(view, 'config', reference)
        view.update('config', relabeled(config, version, spec))
        return config.id
      })
      return store.view((view) => find(view, 'config', id))
    },

    async removeConfig({ reference }: RemoveRequest): Promise<Empty> {
      await store.update((view) => removeUnused(view, 'config', reference, (id) => view.remove('config', id)))
      return {}
    },
  }
}

const NO_DATA = Buffer.alloc(0)

function withoutData(config: Config): Config {
  return { ...config, spec: config.spec && { ...config.spec, data: NO_DATA } }
}

type Payload = Secret | Config

function matches({ id, spec }: Payload, filters: ListFilters): boolean {
  const name = spec?.annotations?.name ?? ''
  return (
    filters.begins('id', id) &&
    filters.begins('name', name) &&
    filters.matches('names', name) &&
    filters.labels('label', spec?.annotations?.labels ?? {})
  )
}

function checkName(view: ReadView, kind: 'secret' | 'config', annotations: Annotations | undefined): void {
  const name = annotations?.name ?? ''
  requireFreeName(view, kind, annotations, `${kind} ${name} already exists`)
}

/**
 * Returns the object with the new labels. Everything else is immutable. Empty data in the request means unchanged data.
 */
function relabeled<T extends Payload>(object: T, version: number, spec: Payload['spec']): T {
  requireSpecSeen(object.meta, version)
  const known = object.spec
  if (spec?.annotations === undefined || known?.annotations === undefined) throw badField('', 'invalid argument')
  const sameData = spec.data.length === 0 || spec.data.equals(known.data)
  if (spec.annotations.name !== known.annotations.name || !sameData)
    throw invalidArgument('bad-spec', 'only updates to Labels are allowed', {
      facts: { field: '' },
      hint: 'to change the data, use a new name; "essaim stack deploy" does this for you',
    })
  return { ...object, spec: { ...known, annotations: { ...known.annotations, labels: spec.annotations.labels } } }
}

function removeUnused(
  view: ReadView,
  kind: 'secret' | 'config',
  reference: string,
  remove: (id: string) => void,
): void {
  const { id, spec } = find(view, kind, reference)
  const users = [...view.servicesUsing(kind, id)].map((service) => service.spec?.annotations?.name ?? service.id)
  if (users.length > 0) {
    const services = users.length === 1 ? 'service' : 'services'
    throw invalidArgument(
      `${kind}-in-use`,
      `${kind} '${spec?.annotations?.name ?? id}' is in use by the following ${services}: ${users.join(', ')}`,
    )
  }
  const name = spec?.annotations?.name ?? ''
  if (kind === 'secret' && secretsUsedBy(view).includes(name))
    throw invalidArgument(
      'secret-in-use',
      `secret '${name}' is in use for ordering certificates: see "essaim http enable"`,
    )
  remove(id)
}
