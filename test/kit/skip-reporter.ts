/** A reporter that lists skipped tests without an entry in `test/skips.json`. In CI, such a test fails the run. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { TestEvent } from 'node:test/reporters'

/** Maps the name of a test, or its skip message, to the reason why it may be skipped. */
const ALLOWED = JSON.parse(readFileSync(join(import.meta.dirname, '../skips.json'), 'utf8')) as Readonly<
  Record<string, string>
>

export default async function* skipReporter(source: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  for await (const event of source) {
    if (event.type !== 'test:pass' && event.type !== 'test:fail') continue
    const { skip, todo, name, file } = event.data
    if (skip === undefined && todo === undefined) continue
    if (name in ALLOWED || (typeof skip === 'string' && skip in ALLOWED)) continue
    if (process.env['CI'] === 'true') process.exitCode = 1
    yield `not run, and not listed in test/skips.json: ${name} (${file ?? ''}): ${String(skip ?? todo)}\n`
  }
}
