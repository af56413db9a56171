/** Warns about aliases that other stacks can no longer resolve once a deployer takes over an admin's service. */
import type { Service } from '../../../../proto/gen/objects.ts'
import { isDeployersSpec, nameOf } from '../../../shared/access/index.ts'
import { isPublicAlias, ownerOf } from '../../../shared/base/stack-labels.ts'
import type { ReadView } from '../../store/index.ts'

/**
 * Returns a warning for each alias that the service loses on a shared network.
 * @param view contains the service as it will be after the release
 */
export function listAliasWarnings(view: ReadView, before: Service): readonly string[] {
  const spec = view.get('service', before.id)?.spec
  if (isDeployersSpec(before.spec) || !isDeployersSpec(spec)) return []
  const stack = ownerOf(spec?.annotations?.labels)
  const isShared = (networkId: string): boolean =>
    [view.get('network', networkId), ...view.servicesUsing('network', networkId)].some(
      (object) => ownerOf(object?.spec?.annotations?.labels) !== stack,
    )
  return (spec?.task?.networks ?? [])
    .filter(({ target }) => isShared(target))
    .flatMap(({ aliases }) => aliases.filter((alias) => !isPublicAlias(stack, alias)))
    .map(
      (alias) =>
        `other stacks will not resolve ${alias}, because a deployer's alias with "." or "_" works only in its stack; let them use ${nameOf(before)}`,
    )
}
