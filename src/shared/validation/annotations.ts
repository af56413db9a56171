/** Validates names of objects. */
import type { Annotations } from '../../../proto/gen/objects.ts'
import { badField } from './bad-field.ts'

/**
 * Swarm's regular expression nests two repetitions. With JavaScript's backtracking, it would take years to refuse a
 * long invalid name.
 */
const DNS_NAME = /^[a-zA-Z0-9](?:[\w-]*[a-zA-Z0-9])?$/
const PAYLOAD_NAME = /^[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?$/
/** Limit of a DNS label (RFC 1035). */
const DNS_NAME_LENGTH = 63
const PAYLOAD_NAME_LENGTH = 64

/**
 * Validates the name of a service or network.
 *
 * @throws invalid-argument `bad-spec` for an invalid name
 */
export function validateAnnotations(annotations: Annotations | undefined): void {
  const name = annotations?.name ?? ''
  if (name === '') throw badField('Name', 'meta: name must be provided')
  if (name.length > DNS_NAME_LENGTH) throw badField('Name', 'name must be 63 characters or fewer')
  if (!DNS_NAME.test(name))
    throw badField(
      'Name',
      'name must be valid as a DNS name component',
      'use letters, digits, "-" and "_", with a letter or digit at both ends',
    )
}

/**
 * Validates the name of a secret or config.
 * @throws invalid-argument `bad-spec`
 */
export function validatePayloadAnnotations(annotations: Annotations | undefined): void {
  const name = annotations?.name ?? ''
  if (name === '') throw badField('Name', 'name must be provided')
  if (name.length > PAYLOAD_NAME_LENGTH || !PAYLOAD_NAME.test(name)) {
    throw badField(
      'Name',
      'invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]',
    )
  }
}
