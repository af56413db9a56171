/** A program's output is shortened on its way to a user, often by a part that does not know the passwords. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LogsReply } from '../../../../proto/gen/control.ts'
import type { BriefInspect } from '../../../../src/engine/contract.ts'
import { readLastLines, type LogAccess } from '../../../../src/manager/stacks/releases/running/last-lines.ts'
import type { ReleaseVariables } from '../../../../src/shared/api-types/stack-variables.ts'
import { hidePasswords, listPasswords } from '../../../../src/shared/compose/variables/hide-values.ts'
import { quoteCheck } from '../../../../src/worker/executor/container-runs.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const PASSWORD = 'Zq7 W9X-K4J'
const PASSWORDS = new Map([[PASSWORD, 'PW']])

function readLine(line: string): Promise<string> {
  const reply = { lines: [{ data: Buffer.from(`${line}\n`) }], missing: [] } as unknown as LogsReply
  const logs: LogAccess['logs'] = { logs: (_, replies) => replies.write(reply) }
  return readLastLines({ clock: new ManualClock(), logs }, 'task', new AbortController().signal)
}

test('a line of a log that is cut within a password shows none of it', async () => {
  for (let length = 280; length < 300; length += 1) {
    const line = await readLine(`${'.'.repeat(length)}${PASSWORD}${'.'.repeat(20)}`)
    assert.match(hidePasswords(line, PASSWORDS), /^\.{280,}(\$\{PW\}\.*)?…$/)
  }
})

test('the output of a health check that begins within a password shows none of it', () => {
  for (let length = 180; length < 200; length += 1) {
    const Output = `${'.'.repeat(20)}${PASSWORD}${'.'.repeat(length)}`
    const quote = quoteCheck({ State: { Health: { Log: [{ Output }] } } } as unknown as BriefInspect)
    assert.match(hidePasswords(quote, PASSWORDS), /^…(\.*\$\{PW\})?\.{180,}$/)
  }
})

test('a text that is cut elsewhere stays as it is', () => {
  assert.equal(hidePasswords('…cannot connect to the datab…', PASSWORDS), '…cannot connect to the datab…')
})

test('each line of a private key is hidden', () => {
  const Sources = { Stack: { TLS_KEY: 'MIIEvQIBADAN\nBgkqhkiG9w0B\n' }, Shell: {}, Defaults: [], EnvFiles: [] }
  const passwords = listPasswords({ Sources, Services: [], InImages: [] } as unknown as ReleaseVariables)
  assert.equal(hidePasswords('invalid: BgkqhkiG9w0B', passwords), 'invalid: ${TLS_KEY}')
})
