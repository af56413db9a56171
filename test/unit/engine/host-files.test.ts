import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hostResolvConf } from '../../../src/engine/network/host-files.ts'

test("custom servers, domains and options replace the host's", () => {
  const text = hostResolvConf({ nameservers: ['9.9.9.9'], search: ['example'], options: ['ndots:2'] })
  assert.deepEqual(
    text.split('\n').filter((line) => /^(nameserver|search|options)/.test(line)),
    ['nameserver 9.9.9.9', 'search example', 'options ndots:2'],
  )
  assert.doesNotMatch(hostResolvConf({ nameservers: [], search: ['.'], options: [] }), /search/)
})
