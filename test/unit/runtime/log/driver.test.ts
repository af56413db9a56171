import assert from 'node:assert/strict'
import { test } from 'node:test'
import { messageOf } from '../../../../src/shared/base/errors.ts'
import { logAttributes, planLog } from '../../../../src/runtime/log/index.ts'

type Options = Readonly<Record<string, string>>

const PLANS: readonly (readonly [string, string, Options, object])[] = [
  [
    'json-file keeps 100 MB when nothing is said',
    'json-file',
    {},
    { kept: true, readable: true, maxBytes: 20 * 1024 * 1024, maxFiles: 5, compress: false },
  ],
  [
    'json-file keeps one file of a size that is given',
    'json-file',
    { 'max-size': '1m' },
    { kept: true, readable: true, maxBytes: 1024 * 1024, maxFiles: 1, compress: false },
  ],
  [
    'json-file rotates at a size',
    'json-file',
    { 'max-size': '10k', 'max-file': '3', compress: 'true' },
    { kept: true, readable: true, maxBytes: 10240, maxFiles: 3, compress: true },
  ],
  [
    'a size of -1 is none',
    'json-file',
    { 'max-size': '-1' },
    { kept: true, readable: true, maxBytes: undefined, maxFiles: 1, compress: false },
  ],
  [
    'local rotates by itself',
    'local',
    {},
    { kept: true, readable: true, maxBytes: 20 * 1024 * 1024, maxFiles: 5, compress: true },
  ],
  [
    'local with one file compresses nothing',
    'local',
    { 'max-file': '1' },
    { kept: true, readable: true, maxBytes: 20 * 1024 * 1024, maxFiles: 1, compress: false },
  ],
  [
    'none keeps nothing, whatever its options',
    'none',
    { 'max-size': '1k' },
    { kept: false, readable: false, maxBytes: undefined, maxFiles: 1, compress: false },
  ],
  [
    'a container never waits for its log, whether it minds or not',
    'json-file',
    { mode: 'non-blocking', 'max-buffer-size': '4m' },
    { kept: true, readable: true, maxBytes: 20 * 1024 * 1024, maxFiles: 5, compress: false },
  ],
  [
    'journald keeps a copy that is read',
    'journald',
    { tag: 'x', 'cache-max-size': '1k', 'cache-max-file': '2' },
    { kept: true, readable: true, maxBytes: 1024, maxFiles: 2, compress: true, target: { kind: 'journald' } },
  ],
  [
    'syslog goes to this machine when no address is given',
    'syslog',
    {},
    {
      kept: true,
      readable: true,
      maxBytes: 20 * 1024 * 1024,
      maxFiles: 5,
      compress: true,
      target: { kind: 'syslog', address: { transport: 'local' }, facility: 3, format: 'unix', tls: { verify: true } },
    },
  ],
  [
    'syslog over TLS without a copy that is read',
    'syslog',
    {
      'cache-disabled': 'true',
      'syslog-address': 'tcp+tls://[2001:db8::1]:6514',
      'syslog-facility': 'local7',
      'syslog-format': 'rfc5424micro',
      'syslog-tls-ca-cert': '/ca',
      'syslog-tls-skip-verify': 'true',
    },
    {
      kept: true,
      readable: false,
      maxBytes: 20 * 1024 * 1024,
      maxFiles: 5,
      compress: true,
      target: {
        kind: 'syslog',
        address: { transport: 'tcp+tls', host: '2001:db8::1', port: 6514 },
        facility: 23,
        format: 'rfc5424micro',
        tls: { ca: '/ca', verify: false },
      },
    },
  ],
  [
    'blocking is how it is',
    'json-file',
    { mode: 'blocking' },
    { kept: true, readable: true, maxBytes: 20 * 1024 * 1024, maxFiles: 5, compress: false },
  ],
]

for (const [name, driver, options, plan] of PLANS) {
  test(name, () => {
    assert.deepEqual(planLog(driver, options), plan)
  })
}

const REFUSALS: readonly (readonly [string, string, Options, RegExp])[] = [
  ['a driver that is not here', 'splunk', {}, /^logger: no log driver named 'splunk' is registered$/],
  ['a name that every object has', 'constructor', {}, /no log driver named/],
  [
    'an unknown option of json-file',
    'json-file',
    { nothing: '1' },
    /^unknown log opt 'nothing' for json-file log driver$/,
  ],
  ['an option of json-file for local', 'local', { labels: 'a' }, /^unknown log opt 'labels' for log driver local$/],
  ['a size that is none', 'json-file', { 'max-size': 'x' }, /max-size/],
  ['a size of nothing', 'json-file', { 'max-size': '0' }, /^max-size must be a positive number$/],
  ['no file at all', 'json-file', { 'max-file': '0' }, /^max-file cannot be less than 1$/],
  [
    'compression of a log that does not rotate',
    'json-file',
    { compress: 'true', 'max-size': '-1' },
    /^compress cannot be true when max-file is less than 2 or max-size is not set$/,
  ],
  ['compression that is neither true nor false', 'json-file', { compress: 'perhaps' }, /compress/],
  ['a mode that is none', 'json-file', { mode: 'sometimes' }, /^logger: logging mode not supported: sometimes$/],
  [
    'a syslog address without a protocol',
    'syslog',
    { 'syslog-address': 'logs.example' },
    /^syslog-address should be in form proto:\/\/address/,
  ],
  ['a syslog facility that is none', 'syslog', { 'syslog-facility': '24' }, /^invalid syslog facility/],
  ['a syslog format that is none', 'syslog', { 'syslog-format': 'rfc1' }, /^invalid syslog format/],
  [
    'an option of json-file for journald',
    'journald',
    { 'max-size': '1m' },
    /^unknown log opt 'max-size' for journald log driver$/,
  ],
  [
    'a buffer without that mode',
    'json-file',
    { 'max-buffer-size': '1m' },
    /^logger: max-buffer-size option is only supported with 'mode=non-blocking'$/,
  ],
  ['a pattern that is none', 'json-file', { 'labels-regex': '(' }, /labels-regex/],
  [
    'a tag whose template does not end',
    'json-file',
    { tag: 'x {{.Name}} {{.ID' },
    /^failed to parse log tag template: .*unclosed action/,
  ],
  ['a tag with a word that is not known', 'json-file', { tag: '{{.Nothing}}' }, /^failed to parse log tag template/],
]

for (const [name, driver, options, words] of REFUSALS) {
  test(`${name} is refused`, () => {
    assert.throws(
      () => planLog(driver, options),
      (error) => words.test(messageOf(error)),
    )
  })
}

test('labels, environment and tag become attributes of each line', () => {
  const subject = { labels: { a: '1', b: '2', 'x.y': '3' }, env: ['E=e=e', 'F=f'], words: { Name: 'web', ID: 'abc' } }
  assert.deepEqual(
    logAttributes({ labels: 'a,missing', 'labels-regex': '^x', env: 'E', tag: '{{.Name}}/{{ .ID }}' }, subject),
    { a: '1', 'x.y': '3', E: 'e=e', tag: 'web/abc' },
  )
  assert.deepEqual(logAttributes({}, subject), {})
})
