/** How a node follows the role and certificates that the cluster assigns. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ManagerPhase } from '../../../../proto/gen/local.ts'
import {
  planMembership,
  type ClusterNotice,
  type MembershipStep,
  type NodeFacts,
} from '../../../../src/daemon/node/membership-plan.ts'

const worker: NodeFacts = {
  role: 'worker',
  certifiedRole: 'worker',
  credentials: { ca: '', certificate: '', privateKey: '' },
  isRenewalDue: false,
  hasMoved: false,
  twin: 'none',
  notice: undefined,
  hasNewManagers: false,
  manager: undefined,
  isRemovedFromGroup: false,
  mayHaveManagerLeftovers: false,
}
const running = (phase: ManagerPhase | undefined, hasNewCertificate = false): NodeFacts['manager'] => ({
  phase,
  hasNewCertificate,
})
const manager: NodeFacts = {
  ...worker,
  role: 'manager',
  certifiedRole: 'manager',
  manager: running(ManagerPhase.RUNNING),
}
const told = (role: ClusterNotice['role'], renewNow = false): ClusterNotice => ({ role, rootCaPem: '', renewNow })

const cases: readonly (readonly [sentence: string, facts: NodeFacts, step: MembershipStep | undefined])[] = [
  ['a worker is left alone', worker, undefined],
  ['a manager is left alone', manager, undefined],
  ['a worker that was told so before is left alone', { ...worker, notice: told('worker') }, undefined],
  [
    'a worker that the cluster has as a manager asks for its certificate',
    { ...worker, notice: told('manager') },
    'ask-certificate',
  ],
  ['a worker whose certificate is half over asks for another', { ...worker, isRenewalDue: true }, 'ask-certificate'],
  ['a worker that is told to renew does', { ...worker, notice: told('worker', true) }, 'ask-certificate'],
  [
    'a manager that is told to renew does so in its process',
    { ...manager, notice: told('manager', true) },
    'renew-in-manager',
  ],
  [
    'a manager that starts is told to renew once it runs',
    { ...manager, manager: running(ManagerPhase.STARTING), notice: told('manager', true) },
    undefined,
  ],
  ['a node with the certificate of a manager starts one', { ...manager, manager: undefined }, 'start-manager'],
  ['a manager on a node with the certificate of a worker ends', { ...manager, role: 'worker' }, 'end-manager'],
  ['a manager that the Raft group let go ends', { ...manager, manager: running(ManagerPhase.REMOVED) }, 'end-manager'],
  [
    'a node whose manager was removed from Raft asks for its current role',
    { ...manager, manager: undefined, isRemovedFromGroup: true },
    'ask-certificate',
  ],
  [
    'a manager that cannot start stays to say why',
    { ...manager, manager: running(ManagerPhase.FAILED), notice: told('manager') },
    undefined,
  ],
  [
    'once it is demoted it asks for the certificate of a worker',
    { ...manager, manager: running(ManagerPhase.FAILED), notice: told('worker') },
    'ask-certificate',
  ],
  [
    'a locked manager waits for its key',
    { ...manager, credentials: undefined, manager: running(ManagerPhase.LOCKED) },
    undefined,
  ],
  [
    'an unlocked manager hands out its certificate',
    { ...manager, credentials: undefined, manager: running(ManagerPhase.RUNNING, true) },
    'take-certificate',
  ],
  [
    'the certificate that a manager got for itself is taken',
    { ...manager, manager: running(ManagerPhase.RUNNING, true) },
    'take-certificate',
  ],
  ['a copy steps back instead of moving', { ...manager, hasMoved: true, twin: 'found' }, 'yield-to-twin'],
  ['a node that has found its twin starts no manager', { ...manager, manager: undefined, twin: 'recorded' }, undefined],
  [
    'a manager that was demoted while it was locked hands it out before it ends',
    { ...manager, credentials: undefined, manager: running(ManagerPhase.REMOVED, true) },
    'take-certificate',
  ],
  ['a worker removes what an interrupted demotion left', { ...worker, mayHaveManagerLeftovers: true }, 'end-manager'],
  [
    'a worker gives up the certificate of an interrupted promotion',
    { ...worker, certifiedRole: 'manager' },
    'ask-certificate',
  ],
  ['other managers are remembered', { ...worker, hasNewManagers: true }, 'remember-managers'],
  ['another address comes before everything else', { ...manager, hasMoved: true, hasNewManagers: true }, 'move'],
]

for (const [sentence, facts, step] of cases) {
  test(sentence, () => assert.equal(planMembership(facts), step))
}
