import assert from 'node:assert/strict'
import { test } from 'node:test'
import { tried } from './hosts.ts'
import { NODE, started } from './one-node.ts'

test('busybox gets addresses from an upstream server that ignores the size of its datagrams', async (t) => {
  const { lab, client } = await started(t, NODE)
  await lab.upstream()
  const name = 'oversized.example.com'
  assert.match(tried(`nsenter --net=${client} busybox nslookup -type=a ${name} 198.18.0.10`), /Parse error/)
  assert.match(lab.resolve(client, name), /^(203\.0\.113\.\d+ ?){12}$/)
})
