import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { test } from 'node:test'
import { maskUrl } from '../../../src/ingress/error-log.ts'

test('the paths of ordinary pages stay readable', () => {
  for (const path of [
    '/',
    '/wp-admin/admin-ajax.php',
    '/api/v2/orders/1234/',
    '/2027/01/Hello-world',
    '/Account/LogIn',
    '/trpc/post.byId',
  ])
    assert.equal(maskUrl(`https://shop.test${path}`), `https://shop.test${path}`)
})

test('tokens, codes and email addresses in a path are masked', () => {
  const generated = Array.from({ length: 1_000 }, (_, seed) =>
    (['hex', 'base64url'] as const).map((encoding) =>
      hash('sha256', String(seed), encoding).slice(0, 16 + (seed % 30)),
    ),
  )
  const known = [
    '123456',
    '4111-1111-1111-1111',
    'kqzjxwvbnmtrplk',
    'ana@example.org',
    'ana%40example.org',
    'a;jsessionid=1',
    '123e4567-e89b-12d3-a456-426614174000',
  ]
  for (const token of [...generated.flat(), ...known])
    assert.equal(maskUrl(`https://shop.test/reset/${token}/edit`), 'https://shop.test/reset/*/edit')
})
