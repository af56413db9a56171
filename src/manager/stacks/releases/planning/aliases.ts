/** Warns about aliases that other stacks can no longer resolve after a service's first change in a delegated stack. */
import type { Service } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { CONFINED_LABEL, isPublicAlias, ownerOf } from '../../../../shared/base/stack-labels.ts'
import type { ReleaseEffect } from '../../../../shared/risks/index.ts'
import type { ReadView } from '../../../store/index.ts'

/**
 * Returns an effect for each alias that the service loses on a shared network.
 * @param view contains the service as it will be after the release
 */
export function listLostAliases(view: ReadView, before: Service): readonly ReleaseEffect[] {
  const spec = view.get('service', before.id)?.spec
  const [wasConfined, isConfined] = [before.spec, spec].map(
    (each) => CONFINED_LABEL in (each?.annotations?.labels ?? {}),
  )
  if (wasConfined === true || isConfined !== true) return []
  const stack = ownerOf(spec?.annotations?.labels)
  const isShared = (networkId: string): boolean =>
    [view.get('network', networkId), ...view.servicesUsing('network', networkId)].some(
      (object) => ownerOf(object?.spec?.annotations?.labels) !== stack,
    )
  return (spec?.task?.networks ?? [])
    .filter(({ target }) => isShared(target))
    .flatMap(({ aliases }) => aliases.filter((alias) => !isPublicAlias(stack, alias)))
    .map((alias) => ({ kind: 'private-alias', service: nameOf(before), alias }))
}
