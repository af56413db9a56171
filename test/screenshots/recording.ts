/**
 * Records the README's release and its undo on the quick start's cluster, with the tutorial's project. Needs root.
 *
 *     npm run recording
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { buildImage } from '../apps/images.ts'
import { ROOT } from '../kit/cluster.ts'
import { drawTerminal, type RecordedCommand, type RecordedLine } from './terminal.ts'

const VISIT = 'curl guestbook.example.org'
const DEPLOY = 'essaim stack deploy guestbook'
const SHOWN = [
  VISIT,
  "echo 'DELETE FROM guests;' >> schema.sql    # a bad migration",
  DEPLOY,
  VISIT,
  'essaim stack rollback --data --yes guestbook',
  VISIT,
]

using home = mkdtempDisposableSync(join(tmpdir(), 'recording-'))
const project = join(home.path, 'guestbook')
const env = {
  ...process.env,
  PATH: `${ROOT}/bin:${process.env['PATH'] ?? ''}`,
  DOCKER_HOST: 'unix:///run/essaim/manager1.sock',
  CURL_HOME: home.path,
}

async function record(command: string): Promise<RecordedCommand> {
  console.log(`$ ${command}`)
  const shell = spawn('bash', ['-c', `exec 2>&1; ${command}`], {
    cwd: project,
    env,
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const closed = once(shell, 'close')
  const lines: RecordedLine[] = []
  let previousMs = performance.now()
  for await (const text of createInterface(shell.stdout)) {
    const afterMs = Math.round(performance.now() - previousMs)
    previousMs += afterMs
    lines.push({ text, afterMs })
    console.log(`+${afterMs} ms\t${text}`)
  }
  await closed
  assert.equal(shell.exitCode, 0, command)
  return { command, lines }
}

cpSync(join(ROOT, 'deploy/examples/guestbook'), project, { recursive: true })
// No DNS record points to this cluster.
writeFileSync(join(home.path, '.curlrc'), 'silent\nfail\nretry 9\nresolve guestbook.example.org:80:198.18.55.11\n')
await record(`${ROOT}/deploy/quickstart.sh`)
await record(`essaim load --input ${await buildImage('postgres')}`)
await record('essaim stack env set guestbook DB_PASSWORD=hunter2')
await record(DEPLOY)
for (const guest of ['Ada', 'Grace']) await record(`${VISIT} --data ${guest}`)

const recording: RecordedCommand[] = []
for (const command of SHOWN) recording.push(await record(command))
const responses = recording.filter(({ command }) => command === VISIT).map(({ lines }) => lines[0]?.text)
assert.deepEqual(responses, ['Guests: Ada, Grace', 'Guests: none', 'Guests: Ada, Grace'])
writeFileSync(join(ROOT, 'docs/images/release-and-undo.svg'), drawTerminal(recording))
await record(`${ROOT}/deploy/quickstart.sh down`)
