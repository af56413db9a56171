/** Checks the last screen of the quick start. */
import assert from 'node:assert/strict'

/** The height of a new terminal. */
const SCREEN_LINES = 24

/** Asserts that all output fits on one screen, and offers the demo, the dashboard, the `eval` and the tutorial. */
export function assertWelcome(output: string): void {
  const [page, dashboard, ...commands] = output.match(/(?<=^ {2}).*/gm) ?? []
  assert.equal(page, 'http://localhost:8080')
  assert.match(dashboard ?? '', /^http:\/\/127\.0\.0\.1:\d+\/#login=\S+$/)
  assert.deepEqual(commands, ['eval "$(deploy/quickstart.sh env)"'])
  assert.match(output, /\nNext, follow docs\/tutorial\.md\.\n$/)
  assert.ok(output.split('\n').length <= SCREEN_LINES, output)
}
