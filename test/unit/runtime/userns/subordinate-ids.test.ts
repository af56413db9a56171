import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { accountOf, freeRange, subordinateIds } from '../../../../src/runtime/userns/index.ts'

const PASSWD = 'root:x:0:0::/root:/bin/sh\nada:x:1000:1000::/home/ada:/bin/sh\ngrace:x:1001:1001::/home/grace:/bin/sh\n'
const SUBUID = 'ada:100000:1000\nada:200000:65536\n1001:300000:131072\n'

for (const [sentence, setting, account] of [
  ['default is the account that dockerd makes', 'default', 'dockremap'],
  ['a user is named', 'ada', 'ada'],
  ['a user has an id', '1001', 'grace'],
  ['a group changes nothing', 'ada:staff', 'ada'],
] as const) {
  test(sentence, () => assert.equal(accountOf(setting, PASSWD), account))
}

test('an unknown user has no account', () => {
  for (const setting of ['nobody', '7', ':staff'])
    assert.throws(
      () => accountOf(setting, PASSWD),
      (error) => hasCode(error, 'configuration'),
    )
})

test('the first large enough range is chosen, by user name or id', () => {
  const texts = { passwd: PASSWD, subuid: SUBUID, subgid: SUBUID.replaceAll('200000', '400000') }
  assert.deepEqual(subordinateIds('ada', texts), {
    uids: { first: 200_000, count: 65_536 },
    gids: { first: 400_000, count: 65_536 },
  })
  assert.deepEqual(subordinateIds('grace', texts).uids, { first: 300_000, count: 131_072 })
  assert.throws(
    () => subordinateIds('ada', { ...texts, subgid: '' }),
    (error) => hasCode(error, 'configuration') && /subgid/.test(error.message),
  )
})

test('a user without ids gets a range after all others', () => {
  assert.deepEqual(freeRange('', '\n'), { first: 100_000, count: 65_536 })
  assert.deepEqual(freeRange(SUBUID, 'x:900000:10\n'), { first: 900_010, count: 65_536 })
})
