/** Regenerates the content of secrets and configs from their templates, with new variable values. */
import { SecretSpec, type FileReference, type ServiceSpec } from '../../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../../shared/service-spec/lookups.ts'
import { failedPrecondition } from '../../../../../shared/base/errors.ts'
import type { Draft } from '../draft.ts'
import { baseNameOf, FILE_KINDS, findCurrentVersion, referencesOf, type PayloadKind } from '../files.ts'
import { stackOfSpec } from '../../model/records.ts'
import { withContainer } from '../../model/specs.ts'
import type { VariableChange } from './change.ts'

interface NewPayload {
  readonly kind: PayloadKind
  readonly spec: SecretSpec
}

/** The new content of secrets and configs, by the id of the version that it replaces. */
export type NewPayloads = ReadonlyMap<string, NewPayload>

export const NO_PAYLOADS: NewPayloads = new Map()

/**
 * Returns the new content of the stack's own secrets and configs in these specs. Omits unchanged files.
 * @throws invalid-argument `compose-file`, `release-too-large`; failed-precondition `needs-deployment`
 */
export function planPayloads(
  { writer: { view, stack } }: Draft,
  change: VariableChange,
  specs: readonly ServiceSpec[],
): NewPayloads {
  const payloads = new Map<string, NewPayload>()
  for (const kind of FILE_KINDS) {
    const uses = specs.flatMap((spec) => referencesOf(kind, spec).map(({ objectId }) => [objectId, spec] as const))
    for (const [id, user] of new Map(uses)) {
      const file = view.get(kind, id)
      if (file?.spec === undefined || stackOfSpec(file.spec) !== stack) continue
      const name = baseNameOf(file)
      const content = change.expandPayload(user, kind, name)
      if (content === undefined) continue

      const data = Buffer.from(content)
      if (data.equals(file.spec.data)) continue
      const spec = SecretSpec.fromPartial({ ...file.spec, annotations: { ...file.spec.annotations, name }, data })
      payloads.set(id, { kind, spec })
    }
  }
  requireOneVersionEach(stack, payloads)
  return payloads
}

/** After a partial release, two services may have different templates of one file. A release makes only one version. */
function requireOneVersionEach(stack: string, payloads: NewPayloads): void {
  for (const [file, versions] of Map.groupBy(payloads.values(), (each) => `${each.kind} ${nameOf(each)}`)) {
    const contents = new Set(versions.map(({ spec }) => spec.data.toString()))
    if (contents.size === 1) continue
    const problem = `services that were deployed separately need different versions of the ${file}`
    throw failedPrecondition('needs-deployment', `${problem}; run "essaim stack deploy ${stack}"`)
  }
}

/**
 * Resolves the stack's files that a spec refers to only by name to their current versions.
 * @throws the errors of `actorOf`
 */
export function withKeptFiles(
  draft: Draft,
  { keptSecrets, keptConfigs }: Pick<DesiredStack, 'keptSecrets' | 'keptConfigs'>,
  spec: ServiceSpec,
): ServiceSpec {
  const resolve = (kind: PayloadKind, kept: readonly string[]): readonly FileReference[] =>
    referencesOf(kind, spec).map((reference) => {
      const isKept = reference.objectId === '' && kept.includes(reference.objectName)
      const file = isKept ? findCurrentVersion(draft, kind, reference.objectName) : undefined
      return file ? { ...reference, objectId: file.id, objectName: nameOf(file) } : reference
    })
  return withContainer(spec, { secrets: resolve('secret', keptSecrets), configs: resolve('config', keptConfigs) })
}

/** Returns the names of the files whose current version has the new content already. */
export function listCurrent(draft: Draft, payloads: NewPayloads): Pick<DesiredStack, 'keptSecrets' | 'keptConfigs'> {
  const isCurrent = (payload: NewPayload): boolean => {
    const current = findCurrentVersion(draft, payload.kind, nameOf(payload))?.spec
    return current !== undefined && Buffer.compare(current.data, payload.spec.data) === 0
  }
  const list = (kind: PayloadKind): readonly string[] =>
    [...payloads.values()].filter((payload) => payload.kind === kind && isCurrent(payload)).map(nameOf)
  return { keptSecrets: list('secret'), keptConfigs: list('config') }
}

/** Refers to the changed files by their base names, as a deployment does. The planner then chooses their versions. */
export function withPayloads(spec: ServiceSpec, payloads: NewPayloads): ServiceSpec {
  const rename = (reference: FileReference): FileReference => {
    const payload = payloads.get(reference.objectId)
    return payload ? { ...reference, objectId: '', objectName: nameOf(payload) } : reference
  }
  return withContainer(spec, {
    secrets: referencesOf('secret', spec).map(rename),
    configs: referencesOf('config', spec).map(rename),
  })
}

/** Returns the secrets and configs for the request of a release. */
export function listFiles(specs: readonly ServiceSpec[], payloads: NewPayloads): Partial<DesiredStack> {
  const listChanged = (kind: PayloadKind) =>
    [...payloads.values()].filter((each) => each.kind === kind).map(({ spec }) => spec)
  const listKept = (kind: PayloadKind) =>
    specs
      .flatMap((spec) => referencesOf(kind, spec))
      .filter(({ objectId }) => objectId !== '')
      .map(({ objectName }) => objectName)
  return {
    secrets: listChanged('secret'),
    configs: listChanged('config'),
    externalSecrets: listKept('secret'),
    externalConfigs: listKept('config'),
  }
}
