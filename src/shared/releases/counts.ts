/** Limits the numbers of objects in a requested stack. */
import type { DesiredStack } from '../../../proto/gen/releases.ts'
import { MAX_RELEASE_SERVICES } from '../api-types/releases.ts'
import { invalidArgument } from '../base/errors.ts'

/** These limits bound the time for which planning blocks the leader. */
const MAX_FILES = 500
const MAX_DEPENDENCIES = 2_000

/** The networks may be in any form. */
type CountedStack = Omit<DesiredStack, 'networks'> & { readonly networks: readonly unknown[] }

export interface StackOrigin {
  /** False if the leader has built the stack from stored specs. */
  readonly isFromClient: boolean
}

export const badRelease = (message: string): Error => invalidArgument('bad-release', message)

/** @throws invalid-argument `bad-release` */
export function checkCounts(desired: CountedStack, { isFromClient }: StackOrigin): void {
  const { services, networks, secrets, configs } = desired
  if (services.length > MAX_RELEASE_SERVICES) throw badRelease(`a release may have ${MAX_RELEASE_SERVICES} services`)

  const { externalNetworks, externalSecrets, externalConfigs, keptSecrets, keptConfigs } = desired
  const references = [externalNetworks, externalSecrets, externalConfigs, keptSecrets, keptConfigs].flat()
  // A rollback names a file once for each service that uses it, so its references do not count.
  const objectCount = networks.length + secrets.length + configs.length + (isFromClient ? references.length : 0)
  if (objectCount > MAX_FILES) throw badRelease(`a release may have ${MAX_FILES} networks, secrets and configs`)

  const dependencies = services.flatMap(({ dependsOn }) => dependsOn)
  if (dependencies.length > MAX_DEPENDENCIES)
    throw badRelease(`the services of a release may have ${MAX_DEPENDENCIES} dependencies in all`)
}
