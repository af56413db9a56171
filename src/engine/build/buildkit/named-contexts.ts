/**
 * Reads the named contexts of a build from the frontend's attributes.
 *
 * bake and Compose pass the result of one build to another as a definition in BuildKit's low-level form (LLB). They do
 * not look into it. So the definition of a result has just one operation, which names its job.
 */
import { hash } from 'node:crypto'
import { Definition, Operation } from '../../../../proto/gen/buildkit_frontend.ts'
import { notImplemented } from '../../../shared/base/errors.ts'
import type { ContextFiles, NamedContext } from '../contract.ts'
import { parseContextAddress } from '../context.ts'
import { withPrefix, type FrontendAttributes } from './request.ts'

const JOB_SCHEME = 'essaim-build://'

/** Returns the definition of a job's result. */
export function toDefinition(jobId: string): Definition {
  const encode = (operation: Operation): Buffer => Buffer.from(Operation.encode(operation).finish())
  const source = encode({ inputs: [], source: { identifier: JOB_SCHEME + jobId } })
  const digest = `sha256:${hash('sha256', source)}`
  // The last operation of a definition only points to the result.
  const last = encode({ inputs: [{ digest }], source: undefined })
  return { operations: [source, last], metadata: { [digest]: {} } }
}

/** Returns the id of the job whose result a definition is. @throws not-implemented `no-such-frontend` */
export function toJobId(input: string, { operations }: Definition): string {
  const [first = Buffer.alloc(0)] = operations
  const identifier = Operation.decode(first).source?.identifier ?? ''
  if (operations.length === 2 && identifier.startsWith(JOB_SCHEME)) return identifier.slice(JOB_SCHEME.length)
  throw unknownInput(input)
}

const unknownInput = (input: string): Error =>
  notImplemented('no-such-frontend', `the input ${input} is not supported: it is not the result of a Dockerfile`)

/**
 * @param inputs ids of the images that other builds have made, by the client's name for each
 * @param openDirectory returns a directory that the client shares under this name
 * @throws not-implemented `no-such-context`, `no-such-frontend`
 */
export function toNamedContexts(
  attributes: FrontendAttributes,
  inputs: ReadonlyMap<string, string>,
  openDirectory: (name: string) => ContextFiles,
): Readonly<Record<string, NamedContext>> {
  const toContext = (name: string, address: string): NamedContext => {
    const [scheme, rest = ''] = address.split(/:(.*)/s)
    if (scheme === 'local') return { kind: 'files', source: openDirectory(rest) }
    if (scheme !== 'input') return parseContextAddress(name, address)
    const imageId = inputs.get(rest)
    if (imageId === undefined) throw unknownInput(rest)
    return { kind: 'built', imageId }
  }
  const addresses = Object.entries(withPrefix(attributes, 'context:'))
  return Object.fromEntries(addresses.map(([name, address]) => [name, toContext(name, address)]))
}
