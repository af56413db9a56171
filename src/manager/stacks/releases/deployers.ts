/** Checks the release of an admin against what deployers have done before: in its stack, and in others. */
import { PublishMode, StepKind, type PortConfig, type ReleaseService } from '../../../../proto/gen/objects.ts'
import type { Service, ServiceSpec } from '../../../../proto/gen/objects.ts'
import type { WantedStack } from '../../../../proto/gen/releases.ts'
import { hasDeployers, imagesIn, mayDeployerPublish, mayDeployerRun, nameOf } from '../../../shared/access/index.ts'
import { findPlantedImage } from '../../../shared/access/index.ts'
import { BUILT_PREFIX, isPlaceholder } from '../../../shared/base/built-images.ts'
import { failedPrecondition } from '../../../shared/base/errors.ts'
import { CONFINED_LABEL, ownerOf } from '../../../shared/base/stack-labels.ts'
import { containerOf, nextSpecVersion } from '../../service-state.ts'
import { removeService, writeService } from '../../service-versions.ts'
import type { WriteView } from '../../store/index.ts'
import type { Draft } from './draft.ts'
import { referencesOf } from './plan-files.ts'
import type { ServicePlan } from './plan-services.ts'
import { contentOf, releaseId } from './records.ts'

type Written = ReleaseService & { readonly spec: ServiceSpec }

const isOfDeployer = (spec: ServiceSpec | undefined): boolean => CONFINED_LABEL in (spec?.annotations?.labels ?? {})

/**
 * Takes the names and ports that the release needs from the deployers of other stacks. The admin must agree, because a
 * mistaken port would stop a colleague's service. While the release runs, deployers cannot take them again.
 */
export function planTakeovers(draft: Draft, { services, networks }: WantedStack): void {
  takeFromServices(draft, services)
  const { view, stack } = draft.writer
  for (const { id, spec } of networks.flatMap((each) => view.byName('network', nameOf({ spec: each })))) {
    const Name = nameOf({ spec })
    const owner = ownerOf(spec?.annotations?.labels)
    if (!stack.startsWith(`${owner}_`) || !hasDeployers(view, owner)) continue
    // Its tasks know it by its id, so they keep running.
    const name = `${owner}_${id}`
    const Text = `the network ${Name} of the stack ${owner} has the name that ${stack} needs. It would be renamed to ${name} at once`
    draft.questions.push({ ID: `take-from:${Name}`, Text })
    draft.prepare(`network ${Name}`, (actor) => {
      const network = actor.view.get('network', id)
      const annotations = { name, labels: spec?.annotations?.labels ?? {} }
      if (network?.spec) actor.view.update('network', { ...network, spec: { ...network.spec, annotations } })
    })
  }
}

function takeFromServices(draft: Draft, wanted: readonly ReleaseService[]): void {
  const { view, stack, user, nowMs } = draft.writer
  const ports = wanted.flatMap(({ spec }) => spec?.endpoint?.ports ?? [])
  const isWanted = ({ protocol, publishedPort, mode }: PortConfig): boolean =>
    publishedPort !== 0 &&
    ports.some(
      (each) =>
        each.protocol === protocol &&
        each.publishedPort === publishedPort &&
        (each.mode !== PublishMode.HOST || mode !== PublishMode.HOST),
    )
  for (const { id, spec } of [...view.list('service')]) {
    const Name = nameOf({ spec })
    const owner = ownerOf(spec?.annotations?.labels)
    const hasName = wanted.some(({ name }) => name === Name)
    const lost = new Set(spec?.endpoint?.ports.filter(isWanted).map(({ publishedPort }) => publishedPort))
    if (!isOfDeployer(spec) || owner === stack || !(hasName || lost.size > 0)) continue
    const what = hasName ? 'name' : `port ${[...lost].join(', ')}`
    const Text = `the service ${Name} of the stack ${owner} has the ${what} that ${stack} needs. It would ${hasName ? 'be removed' : 'lose it'} at once, also if this release fails`
    draft.questions.push({ ID: `take-from:${Name}`, Text })
    const change = { cause: `gave the ${what} to the stack ${stack}`, user: user || undefined, atMs: nowMs }
    draft.prepare(`service ${Name}`, (actor) => {
      const service = actor.view.get('service', id)
      if (service !== undefined && hasName) removeService(actor.view, id)
      else if (service !== undefined) writeService(actor.view, withoutPorts(actor.view, service, isWanted), change)
    })
  }
}

function withoutPorts(view: WriteView, service: Service, isLost: (port: PortConfig) => boolean): Service {
  const without = <T extends { readonly ports: readonly PortConfig[] }>(endpoint: T | undefined): T | undefined =>
    endpoint && { ...endpoint, ports: endpoint.ports.filter((port) => !isLost(port)) }
  // A failed update returns to the previous spec without a check.
  const [spec, previousSpec] = [service.spec, service.previousSpec].map(
    (each) => each && { ...each, endpoint: without(each.endpoint) },
  )
  const specVersion = nextSpecVersion(service, view.index)
  return { ...service, spec, previousSpec, specVersion, endpoint: without(service.endpoint) }
}

/**
 * Keeps what the stack's deployers have chosen out of the services that have more rights than they do.
 *
 * @param sent the services as the request has them
 * @param rollbackTo 0 for a deployment
 * @throws failed-precondition `deployer-variables`
 */
export function checkInfluence(draft: Draft, plan: ServicePlan, sent: readonly ReleaseService[], rollbackTo: number) {
  const { view, stack } = draft.writer
  const isWritten = (entry: ReleaseService): entry is Written =>
    entry.spec !== undefined && plan.steps.some(({ kind, name }) => name === entry.name && kind !== StepKind.BUILD)
  const earlier = contentOf(view, { id: releaseId(stack, rollbackTo) }).services
  for (const entry of plan.services.filter(isWritten)) {
    const { name, spec } = entry
    if (rollbackTo === 0) checkVariables(draft, entry)
    const specIn = (list: readonly ReleaseService[]) => list.find((each) => each.name === name)?.spec
    const kept = rollbackTo === 0 ? listInherited(stack, entry, specIn(sent)) : listNewSecrets(spec, specIn(earlier))
    if (kept.length === 0 || !hasDeployers(view, stack) || mayDeployerRun(view, stack, spec)) continue
    const Text = `${name} has rights that no deployer has, but a deployer may have chosen ${kept.join(' and ')}`
    draft.questions.push({ ID: `trust-deployer:${name}`, Text })
  }
}

/** Clients keep the image of a running service, and what its relative paths have become, whatever the file says. */
function listInherited(stack: string, { spec, before }: Written, sent: ServiceSpec | undefined): readonly string[] {
  const image = isPlaceholder(containerOf(sent)?.image ?? '') ? undefined : findPlantedImage(before, spec)
  const sourcesOf = (of: ServiceSpec | undefined) => new Set(containerOf(of)?.mounts.map(({ source }) => source))
  const sources = isOfDeployer(before) ? sourcesOf(before).intersection(sourcesOf(spec)) : []
  const paths = [...sources].filter((source) => source.startsWith('/') || source.startsWith(`${stack}_dir-`))
  return [...(image === undefined ? [] : [`its image ${image}`]), ...paths.map((path) => `its mount of ${path}`)]
}

/** A rollback keeps the current secrets. */
function listNewSecrets(spec: ServiceSpec, earlier: ServiceSpec | undefined): readonly string[] {
  const known = referencesOf('secret', earlier).map(({ objectId }) => objectId)
  const added = referencesOf('secret', spec).filter(({ objectId }) => !known.includes(objectId))
  return added.map(({ objectName }) => `the content of its secret ${objectName}`)
}

/**
 * A variable can choose a command, a host path, a domain or an image. The leader does not know which variables the file
 * uses. For a service with privileges it assumes all, and otherwise those whose values it finds.
 */
function checkVariables({ writer: { view, stack } }: Draft, { name, spec, before }: Written): void {
  const { values = {}, changedByDeployers = [] } = view.get('stackVariables', stack) ?? {}
  if (changedByDeployers.length === 0) return
  const ports = spec.endpoint?.ports.map(({ publishedPort }) => publishedPort) ?? []
  const labels = Object.entries(spec.annotations?.labels ?? {}).flat()
  // Every digest is new if a tag is. So only the name of a new repository counts, or a digest in the variable.
  const repositoriesOf = (of: ServiceSpec | undefined) =>
    new Set(imagesIn(of?.task).flatMap((image) => (image.startsWith(BUILT_PREFIX) ? [] : image.replace(TAG, ''))))
  const chosen = [
    ...repositoriesOf(spec).difference(repositoriesOf(before)),
    ...(mayDeployerPublish(view, stack, spec) ? [] : [...ports, ...labels]),
  ].join(' ')
  const digests = imagesIn(spec.task).flatMap((image) => /[a-f\d]{64}$/.exec(image) ?? [])
  const isFound = (value: string): boolean =>
    digests.some((digest) => value.includes(digest)) ||
    value.split(/[:@]/, 3).some((part) => part !== '' && chosen.includes(part))
  const names = mayDeployerRun(view, stack, spec)
    ? changedByDeployers.filter((each) => Object.hasOwn(values, each) && isFound(values[each] ?? ''))
    : changedByDeployers
  if (names.length === 0) return
  throw failedPrecondition(
    'deployer-variables',
    `service ${name} needs an admin's rights, but a deployer has changed these variables of the stack: ${names.slice(0, 20).join(', ')}. ` +
      `Check them with "essaim stack env ls --values ${stack}", and confirm each with "essaim stack env set" or "rm"`,
  )
}

const TAG = /(:[^/@]*)?(@.*)?$/
