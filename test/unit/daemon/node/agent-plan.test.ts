/** When a node's agent starts, stops or reconnects. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { planAgent, type AgentIdentity } from '../../../../src/daemon/node/agent.ts'

const node: AgentIdentity = {
  nodeId: 'n1',
  role: 'worker',
  dataPathAddress: '10.0.0.1',
  advertiseAddress: '10.0.0.1',
  tls: { trustRootPem: 'root', certIssuerSubject: Buffer.from('a'), certIssuerPublicKey: Buffer.from('b') },
}

const cases: readonly (readonly [
  sentence: string,
  desired: AgentIdentity | undefined,
  removedId: string,
  running: AgentIdentity | undefined,
  step: string | undefined,
])[] = [
  ['a node without a swarm has no agent', undefined, '', undefined, undefined],
  ['a node that has joined starts one', node, '', undefined, 'start'],
  ['an agent that describes the node as it is goes on', node, '', { ...node }, undefined],
  ['an agent of a node that has left ends', undefined, '', node, 'leave'],
  ['an agent of a node that was removed ends', node, 'n1', node, 'leave'],
  ['a node that was removed starts none', node, 'n1', undefined, undefined],
  ['a node that was removed and joined again starts one', { ...node, nodeId: 'n2' }, 'n1', undefined, 'start'],
  ['the agent of another node ends first', { ...node, nodeId: 'n2' }, '', node, 'leave'],
  ['another role is told in another session', { ...node, role: 'manager' }, '', node, 'reconnect'],
  [
    'another tunnel address is told in another session',
    { ...node, dataPathAddress: '10.0.0.2' },
    '',
    node,
    'reconnect',
  ],
  ['another root is told in another session', { ...node, tls: undefined }, '', node, 'reconnect'],
]

for (const [sentence, desired, removedId, running, step] of cases) {
  test(sentence, () => assert.equal(planAgent(desired, removedId, running)?.kind, step))
}
