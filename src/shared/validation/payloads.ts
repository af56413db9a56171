/** Validates specs of secrets and configs. */
import type { ConfigSpec, SecretSpec } from '../../../proto/gen/objects.ts'
import { notImplemented } from '../base/errors.ts'
import { checkPayloadTemplate } from '../service-spec/templates.ts'
import { validatePayloadAnnotations } from './annotations.ts'
import { badField } from './bad-field.ts'

/** The data must be smaller than this: 500 and 1000 KiB, as in swarm. */
const SECRET_LIMIT_BYTES = 500 * 1024
const CONFIG_LIMIT_BYTES = 1000 * 1024

/** @throws invalid-argument `bad-spec`; not-implemented `secret-driver` */
export function validateSecretSpec(spec: SecretSpec | undefined): asserts spec is SecretSpec {
  if (spec === undefined) throw badField('', 'invalid argument')
  validatePayloadAnnotations(spec.annotations)
  if (spec.driver !== undefined) {
    if (spec.driver.name === '') throw badField('Driver.Name', 'secret driver must have a name')
    throw notImplemented(
      'secret-driver',
      `secret driver '${spec.driver.name}' is not supported: there are no secret plugins`,
      { facts: { field: 'Driver' } },
    )
  }
  validateTemplating(spec)
  if (spec.data.length < 1 || spec.data.length >= SECRET_LIMIT_BYTES) {
    throw badField('Data', `secret data must be larger than 0 and less than ${SECRET_LIMIT_BYTES} bytes`)
  }
}

/** @throws invalid-argument `bad-spec` */
export function validateConfigSpec(spec: ConfigSpec | undefined): asserts spec is ConfigSpec {
  if (spec === undefined) throw badField('', 'invalid argument')
  validatePayloadAnnotations(spec.annotations)
  validateTemplating(spec)
  if (spec.data.length < 1 || spec.data.length >= CONFIG_LIMIT_BYTES) {
    throw badField('Data', `config data must be larger than 0 and less than ${CONFIG_LIMIT_BYTES} bytes`)
  }
}

function validateTemplating({ templating, data }: SecretSpec | ConfigSpec): void {
  if (templating !== undefined && !['', 'golang'].includes(templating.name)) {
    throw badField('Templating.Name', `unknown templating driver '${templating.name}' (allowed: golang)`)
  }
  if (templating?.name === 'golang') checkPayloadTemplate(data.toString('utf8'))
}
