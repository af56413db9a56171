/** A reporter for `node --test` that prints one `TestReport` on each line, as JSON. */
import type { TestEvent } from 'node:test/reporters'
import { inspect } from 'node:util'
import { isTimeout } from '../kit/timeout.ts'
import type { Failure, Skip } from './contract.ts'

export type TestReport =
  | { readonly kind: 'passed' }
  | { readonly kind: 'failed'; readonly failure: Failure }
  /** A test has failed because of its parent or its children. */
  | { readonly kind: 'cancelled' }
  | { readonly kind: 'skipped'; readonly skip: Skip }
  | { readonly kind: 'output'; readonly text: string }
  /**
   * All tests of the current file have run. A process that exits too early does not report this, even with status 0.
   */
  | { readonly kind: 'file-ended' }

/** shared-process.ts runs each file within a test that has this name. */
export const FILE_WRAPPER = 'the file'

/** These repeat the failure of another test. */
const CONSEQUENCES: readonly unknown[] = ['subtestsFailed', 'cancelledByParent']

export default async function* report(source: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  for await (const event of source) for (const each of toReports(event)) yield `${JSON.stringify(each)}\n`
}

function* toReports(event: TestEvent): Generator<TestReport> {
  switch (event.type) {
    case 'test:stdout':
    case 'test:stderr':
      yield { kind: 'output', text: event.data.message }
      return
    case 'test:diagnostic':
      // Node reports in this way an error that is thrown after its test has ended.
      if (!/^\w+ [\d.]+$/.test(event.data.message)) yield { kind: 'output', text: `${event.data.message}\n` }
      return
    case 'test:summary':
      if (event.data.file !== undefined) yield { kind: 'file-ended' }
      return
    case 'test:pass':
    case 'test:fail':
      yield* toVerdict(event)
      if (event.data.nesting === 0 && event.data.name === FILE_WRAPPER) yield { kind: 'file-ended' }
      return
    default:
  }
}

function* toVerdict({ type, data }: Extract<TestEvent, { type: 'test:pass' | 'test:fail' }>): Generator<TestReport> {
  const { name, file = '', line = 0 } = data
  const skipped = data.skip ?? data.todo
  if (skipped !== undefined) {
    yield { kind: 'skipped', skip: { name, reason: String(skipped) } }
  } else if (type === 'test:fail') {
    const { failureType, cause } = data.details.error as { failureType?: string; cause?: unknown }
    const details = `${file}:${line}\n${formatError(cause)}`
    const failure = { name, details, isTimeout: failureType === 'testTimeoutFailure' || isTimeout(cause) }
    yield CONSEQUENCES.includes(failureType) ? { kind: 'cancelled' } : { kind: 'failed', failure }
  } else if (data.details.type !== 'suite' && name !== FILE_WRAPPER) {
    yield { kind: 'passed' }
  }
}

/** Leaves out Node's own stack frames, and the properties of an assertion whose message shows them already. */
function formatError(error: unknown): string {
  const { generatedMessage, stack = '' } = Object(error) as { generatedMessage?: boolean; stack?: string }
  const text = generatedMessage === true ? stack : inspect(error)
  return text.replace(/\n +at .*\bnode:.*\d\)?/g, '')
}
