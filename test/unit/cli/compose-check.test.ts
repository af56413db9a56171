/** `compose config -q` refuses what the managers would refuse, as far as that needs no cluster. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { checkRelease } from '../../../src/cli/compose/check-release.ts'
import { loadComposeFiles } from '../../../src/shared/compose/load.ts'

function check(text: string): void {
  const read = (path: string) => (path === '/shop/compose.yaml' ? Buffer.from(text) : undefined)
  const directory = { workingDir: '/shop', home: '/home/me', read }
  checkRelease(loadComposeFiles(['compose.yaml'], { directory, environment: {} }), 'shop')
}

const web = (keys: string, rest = ''): string => `services:\n  web: { image: a, ${keys} }\n${rest}\n`
const BAD_RULE = `deploy: { labels: { traefik.http.routers.a.rule: 'Hots(\`a.test\`)' } }`
const hostPort = 'ports: [{ target: 80, published: 80, mode: host }]'

describe('the check without a cluster refuses', () => {
  const CASES: Record<string, readonly [string, RegExp]> = {
    'a constraint without a comparison': [
      web('deploy: { placement: { constraints: [node.role=manager] } }'),
      /one operator/,
    ],
    'an unknown key of a constraint': [
      web('deploy: { placement: { constraints: [node.label.a==b] } }'),
      /known keys are/,
    ],
    'a value out of range': [web('oom_score_adj: 5000'), /5000|1000/],
    'a reservation above the limit': [web('mem_limit: 64m, mem_reservation: 1g'), /more than the limit/],
    'too many replicas': [web('deploy: { replicas: 1000000000 }'), /too many replicas of a service/],
    'a name as uid': [
      web('secrets: [{ source: a, uid: www }]', 'secrets: { a: { external: true } }'),
      /uid .* must be a number/,
    ],
    'an invalid routing rule': [web(BAD_RULE), /Hots/],
    'an invalid label of the autoscaler': [web('deploy: { labels: { essaim.scale.max: many } }'), /essaim\.scale\.max/],
    'an invalid label of volumes': [web('deploy: { labels: { essaim.volume.move: often } }'), /must be never or/],
    'an invalid rule for backups': [web('deploy: { labels: { essaim.backup.keep: dayly=7 } }'), /essaim\.backup\.keep/],
    'a dump without its restore command': [web('deploy: { labels: { essaim.backup.dump: a } }'), /backup\.restore/],
    'an unknown capability': [web('cap_add: [NET_ADMN]'), /NET_ADMN/],
    'an invalid option of a log driver': [web('logging: { driver: gelf }'), /gelf-address/],
    'a port of two services': [
      web('ports: [80:80]', '  api: { image: a, ports: [80:81] }'),
      /also publishes the port 80/,
    ],
    'a gateway outside its subnet': [
      web('', 'networks: { default: { ipam: { config: [{ subnet: 10.1.0.0/24, gateway: 10.2.0.1 }] } } }'),
      /compose\.yaml:3: network shop_default: .* does not contain gateway/,
    ],
    'a secret that is too large': [
      web('secrets: [a]', `secrets: { a: { content: ${'x'.repeat(512_000)} } }`),
      /less than 512000 bytes/,
    ],
  }
  for (const [name, [text, message]] of Object.entries(CASES))
    test(name, () => assert.throws(() => check(text), { class: 'invalid-argument', message }))

  test('each wrong service, with its line', () => {
    const text = web(BAD_RULE, '  api: { image: a, deploy: { replicas: 1000000000 } }')
    assert.throws(() => check(text), {
      message: /compose\.yaml:3: service shop_api: .*\n.*compose\.yaml:2: service shop_web: /,
    })
  })
})

describe('the check without a cluster accepts', () => {
  const CASES = {
    'secrets that only the cluster has': web(
      'secrets: [a, b]',
      'secrets: { a: { file: nosuch }, b: { external: true } }',
    ),
    'a port in host mode for two services': web(hostPort, `  api: { image: a, ${hostPort} }`),
    'the dump of a volume that only the image declares': web(
      'deploy: { labels: { essaim.backup.dump: a, essaim.backup.restore: b } }',
    ),
    'one port for TCP and for UDP': web('ports: [53:53]', '  api: { image: a, ports: [53:53/udp] }'),
    "any rule for the project's own proxy": web(
      BAD_RULE,
      '  proxy: { image: traefik, volumes: [/var/run/docker.sock:/var/run/docker.sock] }',
    ),
    'the network of a plugin': web('', 'networks: { default: { driver: weave, ipam: { driver: weave } } }'),
  }
  for (const [name, text] of Object.entries(CASES)) test(name, () => assert.doesNotThrow(() => check(text)))
})
