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
import { setTimeout as delay } from 'node:timers/promises'
import { buildImage } from '../apps/images.ts'
import { ROOT } from '../kit/cluster.ts'
import { Screen } from '../kit/screen.ts'
import { Terminal } from '../kit/terminal.ts'
import { drawTerminal, SIZE, type Frame } from './terminal.ts'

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

const SAMPLE_MS = 200
/** How long the picture shows a command, each change while it runs, and its result. */
const COMMAND_MS = 900
const STEP_MS = 450
const RESULT_MS = 2500

using home = mkdtempDisposableSync(join(tmpdir(), 'recording-'))
const project = join(home.path, 'guestbook')
const env = {
  ...process.env,
  PATH: `${ROOT}/bin:${process.env['PATH'] ?? ''}`,
  DOCKER_HOST: 'unix:///run/essaim/manager1.sock',
  CURL_HOME: home.path,
  TERM: 'xterm',
  CI: undefined,
  NO_COLOR: undefined,
}

async function run(command: string): Promise<void> {
  console.log(`$ ${command}`)
  const shell = spawn('bash', ['-c', command], { cwd: project, env, stdio: ['ignore', 'inherit', 'inherit'] })
  await once(shell, 'close')
  assert.equal(shell.exitCode, 0, command)
}

const screen = new Screen(SIZE)
const frames: Frame[] = []

/** Ignores the spinner and the times, so that a long wait is one frame. */
const toContent = (rows: Frame['rows']): string => JSON.stringify(rows).replaceAll(/[\u2800-\u28ff]| *[\d.m]+s\b/g, '')

async function record(command: string): Promise<void> {
  await screen.write(`\x1b[1;33m$ ${command}\x1b[0m\r\n`)
  frames.push({ rows: screen.readWindow(), shownMs: COMMAND_MS })
  using terminal = Terminal.run('env', ['--chdir', project, 'bash', '-c', command], { ...SIZE, env })
  let status: number | string | undefined
  let written = 0
  while (status === undefined) {
    status = await Promise.race([terminal.ended, delay(SAMPLE_MS, undefined)])
    const output = terminal.shown.slice(written)
    written += output.length
    await screen.write(output)
    const rows = screen.readWindow()
    if (status !== undefined) frames.push({ rows, shownMs: RESULT_MS })
    else if (toContent(rows) !== toContent(frames.at(-1)?.rows ?? [])) frames.push({ rows, shownMs: STEP_MS })
  }
  assert.equal(status, 0, screen.readText())
}

cpSync(join(ROOT, 'deploy/examples/guestbook'), project, { recursive: true })
// No DNS record points to this cluster.
writeFileSync(join(home.path, '.curlrc'), 'silent\nfail\nretry 9\nresolve guestbook.example.org:80:198.18.55.11\n')
await run(`${ROOT}/deploy/quickstart.sh`)
await run(`essaim load --input ${await buildImage('postgres')}`)
await run('essaim stack env set guestbook DB_PASSWORD=hunter2')
await run(DEPLOY)
for (const guest of ['Ada', 'Grace']) await run(`${VISIT} --data ${guest}`)

for (const command of SHOWN) await record(command)
console.log(screen.readText())
const responses = screen.readText().match(/^Guests: .*/gm)
assert.deepEqual(responses, ['Guests: Ada, Grace', 'Guests: none', 'Guests: Ada, Grace'])
writeFileSync(join(ROOT, 'docs/images/release-and-undo.svg'), drawTerminal(frames))
await run(`${ROOT}/deploy/quickstart.sh down`)
