import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MessageAssembly } from '../../../../src/runtime/log/messages.ts'
import type { LogMessage } from '../../../../src/runtime/log/targets/contract.ts'
import { entryHead, journalEntry } from '../../../../src/runtime/log/targets/journald.ts'
import { syslogMessage, withLength } from '../../../../src/runtime/log/targets/syslog.ts'
import type { SyslogFormat } from '../../../../src/runtime/log/targets/syslog-options.ts'

process.env['TZ'] = 'UTC'

/** 2026-01-02T03:04:05.123456789Z */
const TIME = 1_767_323_045_123_456_789n
const LINE: LogMessage = { stream: 'stdout', timestampNs: TIME, text: Buffer.from('hello'), partial: false }

const FORMS: readonly (readonly [SyslogFormat, string])[] = [
  ['unix', '<30>Jan  2 03:04:05 web[7]: hello\n'],
  ['rfc3164', '<30>Jan  2 03:04:05 host1 web[7]: hello\n'],
  ['rfc5424', '<30>1 2026-01-02T03:04:05Z host1 web 7 web - hello\n'],
  ['rfc5424micro', '<30>1 2026-01-02T03:04:05.123456Z host1 web 7 web - hello\n'],
]

for (const [format, text] of FORMS) {
  test(`a syslog message in the form ${format}`, () => {
    assert.equal(syslogMessage({ facility: 3, format, hostname: 'host1', tag: 'web', pid: 7 }, LINE).toString(), text)
  })
}

test('standard error has the severity error, and TLS messages have a length prefix', () => {
  const message = syslogMessage(
    { facility: 0, format: 'rfc3164', hostname: 'h', tag: 't', pid: 1 },
    { ...LINE, stream: 'stderr' },
  )
  assert.match(message.toString(), /^<3>/)
  assert.equal(withLength(Buffer.from('äb')).toString(), '3 äb')
})

test("a journal entry has Docker's fields, and lengths for values of several lines", () => {
  const head = entryHead({
    tag: 'web',
    containerId: 'a'.repeat(64),
    containerName: 'web.1',
    imageName: 'busybox',
    imageId: '',
    command: '',
    created: '',
    attributes: { '_com.example': '1\n2' },
  })
  const entry = journalEntry(head, { ...LINE, stream: 'stderr', partial: true }).toString('latin1')
  assert.equal(
    entry,
    `CONTAINER_ID=${'a'.repeat(12)}\nCONTAINER_ID_FULL=${'a'.repeat(64)}\nCONTAINER_NAME=web.1\nCONTAINER_TAG=web\nIMAGE_NAME=busybox\nSYSLOG_IDENTIFIER=web\n` +
      `COM_EXAMPLE\n\x03${'\0'.repeat(7)}1\n2\nPRIORITY=3\nSYSLOG_TIMESTAMP=2026-01-02T03:04:05.123456789Z\nCONTAINER_PARTIAL_MESSAGE=true\nMESSAGE=hello\n`,
  )
})

test('parts of a line are one message of up to 16 KiB, each stream for itself', () => {
  const assembly = new MessageAssembly()
  const line = (
    stream: 'stdout' | 'stderr',
    text: string,
  ): { stream: 'stdout' | 'stderr'; timestampNs: bigint; line: Buffer } => ({
    stream,
    timestampNs: TIME,
    line: Buffer.from(text),
  })
  assert.equal(assembly.add(line('stdout', 'a'.repeat(8192))), undefined)
  assert.equal(assembly.add(line('stderr', 'other\n'))?.text.toString(), 'other')
  assert.equal(assembly.empty, false)
  const long = assembly.add(line('stdout', 'b'.repeat(8192)))
  assert.deepEqual([long?.text.length, long?.partial], [16_384, true])
  const last = assembly.add(line('stdout', 'c\n'))
  assert.deepEqual([last?.text.toString(), last?.partial, assembly.empty], ['c', false, true])
  assembly.add(line('stdout', 'unended'))
  assert.deepEqual(
    assembly.rest().map(({ text }) => text.toString()),
    ['unended'],
  )
})
