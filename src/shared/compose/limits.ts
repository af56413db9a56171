/** Limits for a project, far above real use. A project beyond one is refused. */
import { Allowance } from '../base/allowance.ts'
import { invalidArgument } from '../base/errors.ts'

/** Includes jobs, and services whose profiles are off. */
export const MAX_SERVICES = 1_000
/** For files that include or extend each other. A greater depth is reported as a cycle. */
export const MAX_DEPTH = 30
/** Files that include each other twice would otherwise be read 2^30 times. */
const MAX_DOCUMENTS = 1_000
const MAX_RANGE_PORTS = 250_000
const MAX_EXPANDED_MIB = 32
/** What a value costs besides its characters. */
export const VALUE_BYTES = 16

export const createDocumentLimit = (): Allowance =>
  new Allowance(MAX_DOCUMENTS, () =>
    invalidArgument('compose-file', `the project reads more than ${MAX_DOCUMENTS} Compose files or YAML documents`),
  )

/** Each port of a range becomes an object, before a service's own limit applies. */
export const createPortLimit = (): Allowance =>
  new Allowance(MAX_RANGE_PORTS, () =>
    invalidArgument('compose-file', `the port ranges of the project have more than ${MAX_RANGE_PORTS} ports`),
  )

/** A short file can use a large value many times, and each use may double it. */
export const createSizeLimit = (): Allowance =>
  new Allowance(MAX_EXPANDED_MIB << 20, () =>
    invalidArgument(
      'compose-file',
      `aliases, variables, env files and extends make the project larger than ${MAX_EXPANDED_MIB} MiB`,
    ),
  )
