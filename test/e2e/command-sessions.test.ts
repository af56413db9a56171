/** Each line of the sessions in command-lines/sessions.txt has the same output and status in docker and in essaim. */
import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { linesOf, startCommandFixture, type CommandFixture } from '../kit/command-fixture.ts'
import { comparableAnswer, type Answer } from '../kit/command-pairs.ts'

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
  run: (line: string, input?: string) => Promise<Answer>,
  lines: readonly string[],
): Promise<readonly unknown[]> {
  const answers: unknown[] = []
  for (const text of lines) {
    const [, input, line = text] = /^< (.*?) \| (.*)$/.exec(text) ?? []
    const answer = await run(
      line.replaceAll('DIRECTORY', fixture.directory),
      input === undefined ? undefined : `${input}\n`,
    )
    // `essaim` shows the progress of a release instead of Docker's lines.
    answers.push({ line, ...(line.startsWith('stack deploy') ? { status: answer.status } : comparableAnswer(answer)) })
  }
  for (const name of LEFT) rmSync(join(fixture.directory, name), { recursive: true, force: true })
  return answers
}

for (const { title, lines } of sessions) {
  test(title, async () => {
    const docker = await typed((line, input) => fixture.pair.docker(line, input), lines)
    const essaim = await typed((line, input) => fixture.pair.essaim(line, input), lines)
    docker.forEach((wanted, index) => assert.deepEqual(essaim[index], wanted))
  })
}
