import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { test } from 'node:test'
import { leadsTo } from '../../../../src/shared/base/certificate-chain.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { createRoot } from '../../../../src/manager/ca/authority.ts'

test('a chain of certificates that sign each other needs few checks', async (t) => {
  const root = async (): Promise<string> => (await createRoot({ random: systemRandom }, Date.now())).certificatePem
  const forged = await root()
  const trusted = await root()
  const verify = t.mock.method(X509Certificate.prototype, 'verify')
  assert.equal(leadsTo(forged.repeat(6), trusted), false)
  assert.ok(verify.mock.callCount() <= 12, `${verify.mock.callCount()} signatures`)
})
