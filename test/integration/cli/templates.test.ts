/** Templates mean what they mean to Go. Docker's client is the reference, because it runs them without an engine. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { hasCode } from '../../../src/shared/base/errors.ts'
import { compileTemplate } from '../../../src/cli/output/template.ts'
import { ManagerApi } from '../../kit/manager-api.ts'
import { DOCKER, dockerIsMissing, run } from './command-line.ts'
import { TEMPLATE } from './generated-templates.ts'

const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 1)
const RUNS = Number(process.env['ESSAIM_FUZZ_RUNS'] ?? 150)
const env = { DOCKER_CONFIG: '/nonexistent' }

function execute(source: string): string | undefined {
  try {
    return `${compileTemplate(source).execute({})}\n`
  } catch (error) {
    if (hasCode(error, 'template')) return undefined
    throw error
  }
}

test(
  'a generated template gives the same text as in Go, or fails as it does there',
  { skip: dockerIsMissing },
  async () => {
    let printed = 0
    const property = fc.property(TEMPLATE, (source) => {
      const { status, stdout } = spawnSync(DOCKER, ['context', 'inspect', '--format', source], {
        env,
        encoding: 'utf8',
      })
      assert.equal(execute(source), status === 0 ? stdout : undefined)
      if (status === 0) printed += 1
    })
    await fc.assert(property, { seed: SEED, numRuns: RUNS, endOnFailure: true })
    assert.ok(printed > RUNS / 2 && printed < RUNS)
  },
)

test('a wrong template is refused immediately, without showing its text', { skip: dockerIsMissing }, async () => {
  await using api = await ManagerApi.start()
  const docker = (args: readonly string[], input?: string) =>
    run(DOCKER, ['-H', `unix://${api.socket}`, ...args], env, input)
  const create = (...options: readonly string[]) => docker(['service', 'create', '--detach', ...options, 'known:1'])
  assert.equal((await create('--env', 'A={{"{{ .Name }}"}}', '--hostname', '{{slice .Task.ID 0 8}}')).status, 0)
  for (const [result, message] of [
    [await create('--env', 'A=hush{{.Name}}'), /variable A: template: .*write \{\{"\{\{"\}\}/],
    [await create('--env', 'A={{if eq .Task.Slot 1}}hush{{end}}'), /compares values of different types/],
    [await create('--hostname', '{{.Task.Number}}'), /"\{\{\.Task\.Number\}\}" is not a known placeholder/],
    [await docker(['secret', 'create', '--template-driver', 'golang', 'a', '-'], '{{hush}}'), /template: /],
  ] as const) {
    assert.equal(result.status, 1)
    assert.match(result.stderr, message)
    assert.doesNotMatch(result.stderr, /hush/)
  }
})
