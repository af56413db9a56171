import assert from 'node:assert/strict'
import { test } from 'node:test'
import { linkVariables } from '../../../src/engine/network/links.ts'

test('a link sets variables for the lowest port, each port, the name and the environment', () => {
  const variables = linkVariables('web', {
    alias: 'my-db',
    address: '172.17.0.2',
    ports: [
      { containerPort: 5432, protocol: 'tcp' },
      { containerPort: 53, protocol: 'udp' },
      { containerPort: 53, protocol: 'tcp' },
    ],
    env: ['PATH=/bin', 'HOME=/root', 'PASSWORD=a=b'],
  })
  const port = (name: string, number: number, protocol: string): readonly string[] => [
    `${name}=${protocol}://172.17.0.2:${number}`,
    `${name}_ADDR=172.17.0.2`,
    `${name}_PORT=${number}`,
    `${name}_PROTO=${protocol}`,
  ]
  assert.deepEqual(variables, [
    'MY_DB_PORT=tcp://172.17.0.2:53',
    ...port('MY_DB_PORT_53_TCP', 53, 'tcp'),
    ...port('MY_DB_PORT_53_UDP', 53, 'udp'),
    ...port('MY_DB_PORT_5432_TCP', 5432, 'tcp'),
    'MY_DB_NAME=/web/my-db',
    'MY_DB_ENV_PASSWORD=a=b',
  ])
})
