/** Delegates stacks that share things with an admin's site, with the commands of the guide. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { PRODUCT, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

/** Returns the guide's fenced block that starts with these words. */
function findExample(start: string, page = 'docs/guides/users.md'): string {
  const blocks = readFileSync(join(PRODUCT, page), 'utf8').split(/\n```\w*\n/)
  return blocks.find((block) => block.startsWith(start)) ?? assert.fail(`${page} lacks "${start}"`)
}

let cluster: TestCluster
let users: TestUsers

function writeStack(stack: string, path: string, keys: object): void {
  const labels = {
    [`traefik.http.routers.${stack}.rule`]: `Host(\`example.org\`) && PathPrefix(\`${path}\`)`,
    [`traefik.http.services.${stack}.loadbalancer.server.port`]: '80',
  }
  const deploy = { update_config: { monitor: '1ms' }, labels }
  const app = { image: 'demo:1', stop_grace_period: '100ms', healthcheck: { disable: true }, deploy, ...keys }
  const pages = stack === 'site' ? {} : { external: true, name: 'site_pages' }
  users.write(`${stack}.yml`, JSON.stringify({ services: { app }, volumes: { pages } }))
}

const deploy = (stack: string): string => `essaim stack deploy -c ${stack}.yml ${stack}`
const errorOf = async (user: string, script: string): Promise<string> => (await users.try(user, script)).stderr

async function listReviews(): Promise<readonly string[]> {
  const status = (await users.try('local', 'essaim status')).stdout.replaceAll(/\s+/g, ' ')
  return [...status.matchAll(/"essaim stack revoke (.*?)"/g)].map(([, grant = '']) => grant).sort()
}

before(async () => {
  cluster = await TestCluster.start({ name: 'lodeleg', hosts: ['m1'] })
  const m1 = cluster.host('m1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
  writeStack('site', '/', { volumes: ['pages:/pages'] })
  writeStack('blog', '/blog', { volumes: ['pages:/pages:ro'], ports: ['127.0.0.1:9000:80'] })
  await users.run(
    'local',
    `essaim api enable; ${deploy('site')}; ${deploy('blog')}
    essaim exec site_app.1 sh -c 'echo welcome >/pages/index.html'
    essaim stack grant blog --domain example.org --port 9000 --volume site_pages --image demo
    essaim user add ana --role deployer --stack blog
    docker context import ana ana.dockercontext`,
  )
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('with the narrow grants, a deployer reads the volume, but neither writes to it nor opens the port', async () => {
  await users.run('local', findExample('essaim stack grant blog', 'docs/guides/upgrade.md'))
  writeStack('blog', '/blog', { volumes: ['pages:/pages:ro'], ports: ['127.0.0.1:9000:80'], environment: { V: '2' } })
  await users.run('ana', deploy('blog'))
  assert.equal(await users.run('ana', 'docker exec blog_app.1 cat /pages/index.html'), 'welcome')
  const writes = [
    'docker exec blog_app.1 sh -c "echo mine >/pages/index.html"',
    'docker cp blog.yml blog_app.1:/pages/index.html',
    'essaim stack run blog app sh -c "echo mine >/pages/index.html"',
  ]
  for (const command of writes) {
    const { stdout, stderr } = await users.try('ana', command)
    assert.match(stdout + stderr, /read-only/i)
  }
  assert.equal(await users.run('local', 'essaim exec site_app.1 cat /pages/index.html'), 'welcome')
  writeStack('blog', '/blog', { volumes: ['pages:/pages'], ports: ['9000:80'] })
  assert.match(await errorOf('ana', deploy('blog')), /essaim stack grant blog --volume site_pages --port 9000"/)
})

test('such a stack is delegated only after the command that the refusal prints', async () => {
  writeStack('wiki', '/wiki', { volumes: ['pages:/pages:ro'], ports: ['127.0.0.1:9001:80'] })
  await users.run('local', deploy('wiki'))
  const delegate = findExample('essaim user update ana --stack-add wiki')
  const refusal = await errorOf('local', delegate)
  assert.ok(refusal.includes(findExample('cannot delegate wiki')), refusal)
  const [, command = ''] = /"(essaim stack grant .*)"/.exec(refusal) ?? []
  assert.match(await errorOf('local', `${command}; ${delegate}`), /--port 127.0.0.1:9001[^]*This is permanent/)
  assert.deepEqual(await listReviews(), [])
})
