/** The fields of secrets and configs in requests. */
import type { Field } from './field.ts'

const COMMON: readonly Field[] = [
  { path: 'Name', kind: 'text', effect: 'name' },
  { path: 'Labels', kind: 'labels', effect: 'labels' },
  { path: 'Data', kind: 'text', effect: 'the data, base64' },
  { path: 'Templating', kind: 'object', effect: 'template driver for the data' },
  { path: 'Templating.Name', kind: 'text', effect: 'golang' },
  { path: 'Templating.Options', kind: 'labels', effect: 'options' },
]

export const CONFIG_FIELDS = COMMON

export const SECRET_FIELDS: readonly Field[] = [
  ...COMMON,
  { path: 'Driver', kind: 'object', effect: 'where the data come from; refused, there are no plugins' },
  { path: 'Driver.Name', kind: 'text', effect: 'its name' },
  { path: 'Driver.Options', kind: 'labels', effect: 'its options' },
]

/** First API version with templating of secrets and configs. */
export const TEMPLATING_SINCE = 37
