import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Cluster, ClusterSpec } from '../../../../proto/gen/objects.ts'
import { apiClusterInfo, mergeSpec } from '../../../../src/api/convert/swarm.ts'
import { completeSpec } from '../../../../src/manager/membership/index.ts'
import { ROOT_CERTIFICATE } from '../../../sim/root.ts'

const HOUR_NS = 3_600e9

for (const hours of [1, 2160, 2501, 2502, 8760, 20 * 8760]) {
  test(`certificates may last ${String(hours)} hours, and the swarm reports it`, () => {
    const spec = completeSpec(
      ClusterSpec.decode(
        ClusterSpec.encode(mergeSpec(undefined, { CAConfig: { NodeCertExpiry: hours * HOUR_NS } })).finish(),
      ),
    )
    const expiry = (of: ClusterSpec): number | undefined =>
      apiClusterInfo(Cluster.fromPartial({ spec: of, rootCa: { certificatePem: ROOT_CERTIFICATE } })).Spec.CAConfig
        ?.NodeCertExpiry
    assert.equal(expiry(spec), hours * HOUR_NS)
    assert.equal(
      expiry(mergeSpec(spec, { Name: 'default' })),
      hours * HOUR_NS,
      'it stays when a request says nothing of it',
    )
    assert.equal(expiry(mergeSpec(spec, { CAConfig: { NodeCertExpiry: 24 * HOUR_NS } })), 24 * HOUR_NS)
  })
}

test('the task history can be switched off', () => {
  const usual = completeSpec(mergeSpec(undefined, {}))
  const none = completeSpec(mergeSpec(usual, { Orchestration: { TaskHistoryRetentionLimit: 0 } }))
  assert.deepEqual([usual.taskHistoryLimit, none.taskHistoryLimit], [5, 0])
})

test("a validity beyond Docker's maximum duration is refused", () => {
  assert.throws(() => mergeSpec(undefined, { CAConfig: { NodeCertExpiry: 2 ** 63 } }), { code: 'certificate-expiry' })
})

test('a validity beyond 104 days is stored in milliseconds', () => {
  const long = { CAConfig: { NodeCertExpiry: 8760 * HOUR_NS } }
  const spec = mergeSpec(undefined, {})
  assert.equal(mergeSpec(spec, { CAConfig: { NodeCertExpiry: 2160 * HOUR_NS } }).nodeCertExpiryNs, 2160 * HOUR_NS)
  assert.equal(mergeSpec(spec, long).nodeCertExpiryMs, 8760 * 3_600_000)
})
