/** Decides which stored credentials of a registry a service's image may use. */
import type { Service, ServiceSpec } from '../../../proto/gen/objects.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { registryOf } from '../../shared/syntax/image-reference.ts'
import { badField } from '../../shared/validation/bad-field.ts'

/** Returns the credentials in a spec if they are for the registry of this image. No other registry may see them. */
export function loginFor(image: string, spec: ServiceSpec | undefined): string {
  const runtime = spec?.task?.runtime
  return runtime?.$case === 'container' && registryOf(runtime.value.image) === registryOf(image)
    ? runtime.value.registryAuth
    : ''
}

/**
 * Keeps the stored credentials if the update contains none, because clients never receive them.
 *
 * @throws invalid-argument `bad-spec`; failed-precondition `no-previous-spec`
 */
export function withRegistryAuth(spec: ServiceSpec, service: Service, from: string): ServiceSpec {
  const runtime = spec.task?.runtime
  if (runtime?.$case !== 'container' || runtime.value.registryAuth !== '' || spec.task === undefined) return spec
  if (!['', 'spec', 'previous-spec'].includes(from))
    throw badField('registryAuthFrom', 'unsupported registryAuthFrom value')
  if (from === 'previous-spec' && service.previousSpec === undefined) {
    throw failedPrecondition('no-previous-spec', 'service does not have a previous spec')
  }
  const registryAuth = loginFor(runtime.value.image, from === 'previous-spec' ? service.previousSpec : service.spec)
  return { ...spec, task: { ...spec.task, runtime: { $case: 'container', value: { ...runtime.value, registryAuth } } } }
}
