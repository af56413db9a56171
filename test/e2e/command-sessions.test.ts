/** Each line of the sessions in command-lines/sessions.txt has the same output and status in docker and in essaim. */
import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { linesOf, startCommandFixture, type CommandFixture } from '../kit/command-fixture.ts'
import { comparableOutput, type CommandOutput } from '../kit/command-pairs.ts'

let fixture: CommandFixture
before(async () => {
  fixture = await startCommandFixture('e2sess', '198.18.93')
})
after(async () => fixture[Symbol.asyncDispose]())

interface Session {
  readonly title: string
  readonly lines: string[]
}

const sessions: Session[] = []
for (const line of linesOf('sessions.txt', 'DIRECTORY')) {
  if (line.startsWith('== ')) sessions.push({ title: line.slice(3), lines: [] })
  else sessions.at(-1)?.lines.push(line)
}

/** Files that a session creates. They are removed before the other client runs. */
const LEFT = ['back.env', 'directory', 'saved.tar', 'box.tar', 'here.dockercontext', 'config']

async function typed(
  run: (line: string, input?: string) => Promise<CommandOutput>,
  lines: readonly string[],
): Promise<readonly unknown[]> {
  const responses: unknown[] = []
  for (const text of lines) {
    const [, input, line = text] = /^< (.*?) \| (.*)$/.exec(text) ?? []
    const response = await run(
      line.replaceAll('DIRECTORY', fixture.directory),
      input === undefined ? undefined : `${input}\n`,
    )
    // `essaim` shows the progress of a release instead of Docker's lines.
    responses.push({
      line,
      ...(line.startsWith('stack deploy') ? { status: response.status } : comparableOutput(response)),
    })
  }
  for (const name of LEFT) rmSync(join(fixture.directory, name), { recursive: true, force: true })
  return responses
}

for (const { title, lines } of sessions) {
  test(title, async () => {
    const docker = await typed((line, input) => fixture.pair.docker(line, input), lines)
    const essaim = await typed((line, input) => fixture.pair.essaim(line, input), lines)
    docker.forEach((expected, index) => assert.deepEqual(essaim[index], expected))
  })
}
