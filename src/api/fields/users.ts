/** The fields of the requests for users. */
import { fieldsUnder, type Field } from '../../shared/api-types/field.ts'
import { GRANTS } from '../../shared/api-types/users.ts'

/** A field that is absent keeps its value. */
export const API_ENABLE_FIELDS: readonly Field[] = fieldsUnder('', [
  ['Port', 'integer', 'TCP port on every manager; 2376 at first'],
  ['Names', 'texts', "further names and addresses in the managers' certificates"],
])

export const USER_FIELDS: readonly Field[] = fieldsUnder('', [
  ['Name', 'text', 'name of the user'],
  ['Role', 'text', 'viewer, deployer or admin'],
  ['Grants', 'object', 'what the user may use'],
  ...Object.entries(GRANTS).map(([name, { flag }]) => [`Grants.${name}`, 'texts', `as \`--${flag}\``] as const),
  ['Limits', 'object', 'limits for all stacks of a deployer; 0 for the default'],
  ['Limits.MemoryBytes', 'integer', 'sum of the memory limits of all tasks'],
  ['Limits.NanoCPUs', 'integer', 'sum of their CPU limits'],
  ['Limits.Tasks', 'integer', 'number of tasks'],
  ['Limits.ImageBytes', 'integer', 'size of the loaded images on each manager'],
  ['Limits.WorkersOnly', 'flag', 'keep the tasks off the managers'],
])

export const USER_CERTIFICATE_FIELDS: readonly Field[] = fieldsUnder('', [
  ['PublicKey', 'text', 'ECDSA P-256 key, as PEM'],
  ['ValidSeconds', 'integer', 'life of the certificate; default 365 days'],
  ['KeepOld', 'flag', "the user's earlier certificates stay valid"],
  ['Name', 'text', 'name of the key; default "file"'],
  ['RenewableSeconds', 'integer', 'how long the user may renew it; default two years, or 0 with `ValidSeconds`'],
])

export const KEY_LINK_FIELDS: readonly Field[] = fieldsUnder('', [
  ['User', 'text', 'user for whom the link makes a key; default: the caller'],
  ['ValidSeconds', 'integer', 'life of the key, and of each renewal; default 365 days'],
  ['RenewableSeconds', 'integer', 'how long the user may renew it; default two years'],
])

export const OWN_KEY_FIELDS: readonly Field[] = fieldsUnder('', [
  ['PublicKey', 'text', 'ECDSA P-256 key, as PEM'],
  ['Name', 'text', 'name of a new key'],
])

export const PASSKEY_FIELDS: readonly Field[] = fieldsUnder('', [
  ['Name', 'text', 'name of the passkey'],
  ['Response', 'text', "the browser's `PublicKeyCredential`, as JSON"],
])

export const DASHBOARD_ENABLE_FIELDS: readonly Field[] = fieldsUnder('', [
  ['Domain', 'text', 'host name under which the managers serve the dashboard'],
])

export const DASHBOARD_LINK_FIELDS: readonly Field[] = fieldsUnder('', [
  ['User', 'text', 'user whom the link logs in; default: the caller'],
])
