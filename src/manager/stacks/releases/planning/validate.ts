/** Checks the size, names and labels of a requested stack. The control API checks each object later. */
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { checkSpecSize } from '../../../../shared/access/index.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { naming } from '../../../../shared/base/errors.ts'
import { STACK_LABEL } from '../../../../shared/base/stack-labels.ts'
import { stackOfSpec } from '../model/records.ts'
import { actorOf, type Writer } from '../model/writes.ts'
import { badRelease, checkCounts, type StackOrigin } from '../../../../shared/releases/counts.ts'

/** @throws invalid-argument `bad-release`; the errors of `checkSpecSize` */
export function validateStack(writer: Writer, desired: DesiredStack, origin: StackOrigin): void {
  checkCounts(desired, origin)
  if (origin.isFromClient) checkSpecSizes(writer, desired)
  checkServiceNames(desired)
  checkStackLabels(writer.stack, desired)
}

function checkSpecSizes(writer: Writer, { services }: DesiredStack): void {
  const { user } = actorOf(writer)
  if (user === undefined) return
  const deployer = { user, facts: writer.view, images: [] }
  for (const { name, spec } of services) {
    if (spec !== undefined) naming(`service ${name}`, () => checkSpecSize(deployer, spec))
  }
}

function checkServiceNames({ services, builds, onlyBuilds }: DesiredStack): void {
  // Such a release writes no service, so nothing else checks the names that it stores.
  if (onlyBuilds && builds.some(({ service }) => !/^[\w-]{1,63}$/.test(service)))
    throw badRelease('the name of a service may have up to 63 letters, digits, "-" and "_"')
  const names = services.map(({ spec }) => nameOf({ spec }))
  const repeated = names.find((name, index) => names.indexOf(name) !== index)
  if (repeated !== undefined) throw badRelease(`the release has two services with the name ${repeated}`)
}

function checkStackLabels(stack: string, { services, networks, secrets, configs }: DesiredStack): void {
  const specsByKind = { service: services.map(({ spec }) => spec), network: networks, secret: secrets, config: configs }
  for (const [kind, specs] of Object.entries(specsByKind)) {
    const foreign = specs.find((spec) => stackOfSpec(spec) !== stack)
    if (foreign) throw badRelease(`${kind} ${nameOf({ spec: foreign })} must have the label ${STACK_LABEL}=${stack}`)
  }
}
