/** A deployment does what the file says, or says why not. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { htpasswd } from '../integration/runtime/images-fixture.ts'
import { TestCluster, eventually } from '../kit/cluster.ts'
import { Shell } from '../kit/shell.ts'

const IMAGE = 'deploy:1'
const REGISTRY = '127.0.0.1:5001'

let cluster: TestCluster
let sh: Shell

before(async () => {
  cluster = await TestCluster.start({ name: 'e2dep', hosts: ['m1'] })
  sh = new Shell(cluster.host('m1'))
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
})
after(async () => {
  sh[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

async function startRegistry(): Promise<void> {
  const auth = htpasswd({ directory: sh.directory })
  sh.write('registry.yml', `version: 0.1\nstorage: { inmemory: {} }\nhttp: { addr: '${REGISTRY}' }\nauth:\n${auth}`)
  cluster.host('m1').host.spawn(['docker-registry', 'serve', `${sh.directory}/registry.yml`], { logFile: '/dev/null' })
  await eventually('the registry', () => sh.run(`docker login -u tester -p secret ${REGISTRY}`))
}

/** Pushes a new version of the tag. The node keeps the first version under that name, as if another machine pushed. */
async function push(version: string): Promise<string> {
  const output = await sh.run(`docker commit --change 'ENV VERSION=${version}' base ${REGISTRY}/shop:stable
    docker push ${REGISTRY}/shop:stable
    docker tag ${REGISTRY}/shop:stable kept:${version}
    docker tag kept:first ${REGISTRY}/shop:stable`)
  return `${REGISTRY}/shop:stable@${/digest: (\S+)/.exec(output)?.[1]}`
}

const imageOf = (service: string): Promise<string> =>
  sh.run(`docker service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Image}}' ${service}`)

test('an update finds the new version of a private tag with the stored login, and fails without one', async () => {
  await startRegistry()
  await sh.run(`docker create --name base ${IMAGE}`)
  await push('first')
  const create = `docker service create --detach --replicas 0`
  await sh.run(`${create} --name shop --with-registry-auth ${REGISTRY}/shop:stable`)
  const { stderr } = await sh.try(`${create} --name anonymous ${REGISTRY}/shop:stable`)
  assert.match(stderr, /gets a manager's copy/)
  for (const client of ['docker', 'essaim']) {
    const pushed = await push(client)
    const update = `${client} service update --detach --image ${REGISTRY}/shop:stable`
    await sh.run(`${update} shop`)
    assert.equal(await imageOf('shop'), pushed)
    const refused = await sh.try(`${update} anonymous`)
    assert.equal(refused.status, 1)
    assert.match(refused.stderr, /the registry refuses .* --with-registry-auth/)
  }
})

test('a release keeps the image of a service with data until --pull, and survives a refusal for it', async () => {
  const image = `${REGISTRY}/shop:stable`
  const deploy = (flags: string, version = 1): ReturnType<Shell['try']> => {
    const idle = { deploy: { replicas: 0 } }
    const web = { image: IMAGE, environment: { VERSION: version }, ...idle }
    const services = { store: { image, volumes: ['data:/data'], ...idle }, web }
    sh.write('kept.yml', JSON.stringify({ services, volumes: { data: {} } }))
    return sh.try(`essaim stack deploy ${flags} -c kept.yml kept`)
  }
  const first = await push('kept1')
  await deploy('')
  assert.equal((await deploy('', 2)).status, 0)
  assert.match((await deploy('--pull')).stderr, /the registry refuses/)
  await deploy('--pull --with-registry-auth')
  assert.equal(await imageOf('kept_store'), first)

  const second = await push('kept2')
  // Nobody expects a deployment to update a service with data.
  assert.doesNotMatch((await deploy('', 2)).stderr, /newer versions/)
  assert.equal(await imageOf('kept_store'), first)
  await sh.run('essaim stack rm kept')
  await eventually('the second deployment', async () => (await deploy('--with-registry-auth')).status === 0)
  assert.equal(await imageOf('kept_store'), first)
  await deploy('--pull')
  assert.equal(await imageOf('kept_store'), second)

  // A colleague without a login pulls with that of the service. Another stack has none.
  const third = await push('kept3')
  await sh.run('DOCKER_CONFIG=colleague essaim compose -f kept.yml -p kept pull')
  await deploy('')
  assert.equal(await imageOf('kept_store'), third)
  const pullOther = 'essaim compose -f kept.yml -p other pull'
  assert.match((await sh.try(`DOCKER_CONFIG=colleague ${pullOther}`)).stderr, /Nothing was pulled/)
  assert.match((await sh.try(pullOther)).stderr, /shop:stable: pulled sha256:.*\n.*deploy:1: skipped/)
  await sh.run('essaim stack rm kept')
})

test('a route gets the only port of an image that only its registry has', async () => {
  const image = `${REGISTRY}/site:1`
  await sh.run(`docker commit --change 'EXPOSE 53/udp' base ${image}; docker push ${image}; docker rmi ${image}`)
  const web = { image, labels: { 'traefik.http.routers.site.rule': 'Host(`site.test`)' } }
  sh.write('exposed.yml', JSON.stringify({ services: { web } }))
  await sh.run('essaim stack deploy --with-registry-auth -c exposed.yml exposed')
  assert.match(await sh.run('essaim service inspect exposed_web'), /server\.port": "80"/)
  await sh.run('essaim stack diff --exit-code -c exposed.yml exposed; essaim stack rm exposed')
})

test('a changed network stops the deployment, and what the file no longer has is reported or pruned', async () => {
  const deploy = (service: string, rest: string, flags = ''): ReturnType<Shell['try']> => {
    sh.write('stack.yml', `services:\n  ${service}\n${rest}`)
    return sh.try(`essaim stack deploy ${flags} -c stack.yml shop`)
  }
  const old = `old: { image: '${IMAGE}', scale: 0, networks: [back], configs: [page], secrets: [key] }`
  const files = 'configs: { page: { content: a } }\nsecrets: { key: { content: b } }'
  const back = 'attachable: true, driver_opts: { encrypted: "" }, ipam: { config: [{ subnet: 10.9.0.0/24 }] }'
  assert.equal((await deploy(old, `networks: { back: { ${back} } }\n${files}`)).status, 0)
  const again = await deploy(old, `networks: { back: { ${back} } }\n${files}`)
  assert.deepEqual([again.status, again.stderr], [0, ''])
  const changed = await deploy(old, `networks: { back: { ${back}, internal: true } }\n${files}`)
  assert.equal(changed.status, 1)
  assert.match(changed.stderr, /shop_back cannot be changed: internal is true in the file, but false in the cluster/)
  const fresh = `fresh: { image: '${IMAGE}', scale: 0 }`
  const { stderr } = await deploy(fresh, '')
  for (const left of ['service shop_old', 'network shop_back', 'config shop_page', 'secret shop_key'])
    assert.match(stderr, RegExp(`${left} is not in the file`))
  assert.equal((await deploy(fresh, '', '--prune')).status, 0)
  const names = 'for kind in service network config secret; do docker $kind ls --format {{.Name}}; done | grep ^shop_'
  // The config stays for a rollback to the first release.
  assert.equal(await sh.run(names), 'shop_fresh\nshop_default\nshop_page')
})

test('a deployment that waits exits with status 0 after a one-shot service, and with 1 after a task that is not restarted', async () => {
  const deploy = (name: string, command: string, settings: string): ReturnType<Shell['try']> => {
    const service = `{ image: '${IMAGE}', command: '${command}', deploy: { ${settings} } }`
    sh.write(`${name}.yml`, `services: { task: ${service} }`)
    return sh.try(`essaim stack deploy --detach=false -c ${name}.yml ${name}`)
  }
  const once = 'restart_policy: { condition: none }'
  const quick = `${once}, update_config: { monitor: 1s }`
  const [migration, ...failed] = await Promise.all([
    deploy('once', 'echo 1', quick).then(async (first) => [first, await deploy('once', 'echo 2', quick)]),
    // The default period of monitoring: a busy node may report the end more than a second after the start.
    deploy('broken', 'false', once),
    deploy('job', 'false', `mode: replicated-job, ${once}`),
    deploy('tries', 'false', 'mode: global-job, restart_policy: { max_attempts: 1, delay: 0s }'),
  ])
  for (const { status, stderr } of migration) assert.equal(status, 0, stderr)
  for (const { status, stderr } of failed) {
    assert.equal(status, 1)
    assert.match(stderr, /Release 1 of \w+ has failed: .*it exited with status 1/)
  }
})
