/** Runs docs/guides/courses.md on nodes that are namespaces. test/laptop runs it on containers. */
import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { test } from 'node:test'
import { removeLeftovers } from '../../deploy/hosts/index.ts'
import { ROOT, runCommand } from '../kit/cluster.ts'
import { followCourse } from '../kit/course.ts'

async function shell(script: string, input = ''): Promise<string> {
  const { status, stdout, stderr } = await runCommand('bash', ['-ec', `cd "$0"\n${script}`, ROOT], {
    input,
    timeoutMs: 600_000,
  })
  assert.equal(status, 0, `${script} ${input}\n${stdout}${stderr}`)
  return stdout
}

test('a student follows the guide for courses, and finds the same cluster after a reboot', async (t) => {
  t.after(() => shell('deploy/quickstart.sh down'))
  await followCourse(shell)

  await removeLeftovers('essaimq')
  rmSync('/run/essaim', { recursive: true })
  assert.match(await shell('deploy/quickstart.sh bare; deploy/quickstart.sh status'), /demo_web +replicated/)
  assert.match(await shell('curl -sf --retry 9 --retry-all-errors http://localhost:8081/'), /serves client/)
  await assert.rejects(shell('deploy/quickstart.sh'), /has other nodes already/)
})
