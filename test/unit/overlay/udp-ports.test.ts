/** A search for the wrong flows of a UDP port walks through the whole connection table, so it needs a reason. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { changedPorts, type UdpPorts } from '../../../src/overlay/plan/udp-ports.ts'

const A = '10.0.0.5'
const B = '10.0.0.6'
const CLOSED: UdpPorts = new Map()

const leadsTo = (targets: readonly string[], targetPort = 514): UdpPorts =>
  new Map([['syslog', { family: 4, address: '', port: 514, targets, targetPort }]])

for (const [change, before, after, isSearched] of [
  ['is opened', CLOSED, leadsTo([A]), true],
  ['is closed', leadsTo([A]), CLOSED, true],
  ['gets its first target', leadsTo([]), leadsTo([A]), true],
  ['loses a target', leadsTo([A, B]), leadsTo([B]), true],
  ['gets another target instead', leadsTo([A]), leadsTo([B]), true],
  ['gets another target port', leadsTo([A]), leadsTo([A], 515), true],
  ['gets a further target', leadsTo([A]), leadsTo([A, B]), false],
  ['still has no target', leadsTo([]), leadsTo([]), false],
] as const)
  test(`flows are ${isSearched ? '' : 'not '}searched when a UDP port ${change}`, () => {
    assert.equal(changedPorts(before, after).length, Number(isSearched))
  })
