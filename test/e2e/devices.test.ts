/**
 * CDI devices and mounted images, in containers and services. The "GPUs" are /dev/zero, and only the worker has them.
 */
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, NEEDS_NEW_DOCKER, ROOT, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'

const IMAGE = 'trainer:1'
const PAGE = join(ROOT, 'docs/guides/devices.md')
const directory = mkdtempSync('/tmp/essaim-devices-')

let cluster: TestCluster
let m1: TestHost
let w1: TestHost

/** Writes a file into the /var/run/cdi of the worker. */
async function describeDevices(name: string, document: object): Promise<void> {
  const cdi = `/proc/${await w1.daemonPid()}/root/run/cdi`
  mkdirSync(cdi, { recursive: true })
  writeFileSync(join(cdi, name), JSON.stringify({ cdiVersion: '0.7.0', ...document }))
}

const gpu = (name: string, ...numbers: readonly number[]): object => ({
  name,
  containerEdits: { deviceNodes: numbers.map((number) => ({ path: `/dev/gpu${number}`, hostPath: '/dev/zero' })) },
})

before(async () => {
  cluster = await TestCluster.start({ name: 'e2dev', prefix: '198.18.143', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
  const devices = [gpu('0', 0), gpu('1', 1), gpu('GPU-a', 0), gpu('GPU-b', 1), gpu('all', 0, 1)]
  await describeDevices('nvidia.json', { kind: 'nvidia.com/gpu', devices })
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(directory, { recursive: true })
})

const gpusIn = (listing: string): string => (listing.match(/gpu\d/g) ?? []).join()

async function essaim(...args: readonly string[]): Promise<void> {
  const { status, stderr } = await runCommand(join(ROOT, 'bin/essaim'), ['-H', `unix://${m1.socket}`, ...args])
  assert.equal(status, 0, stderr)
}

async function fromPage(host: TestHost, heading: string): Promise<readonly string[]> {
  const outputs: string[] = []
  for (const line of commandsOf(PAGE)
    .get(heading)
    ?.filter((each) => each.startsWith('docker ')) ?? []) {
    const { status, stdout, stderr } = await runCommand('sh', ['-c', line], {
      env: { DOCKER_HOST: `unix://${host.socket}` },
    })
    assert.equal(status, 0, stderr)
    outputs.push(stdout)
  }
  return outputs
}

/** Waits until the worker runs this many containers of a service, and runs a command in each. */
async function inTasks(service: string, count: number, ...command: readonly string[]): Promise<readonly string[]> {
  const ids = await eventually(`${count} containers of ${service}`, async () => {
    const found = (await w1.docker('ps', '-qf', `label=com.docker.swarm.service.name=${service}`)).match(/\w+/g) ?? []
    return found.length === count && found
  })
  return await Promise.all(ids.map((id) => w1.docker('exec', id, ...command)))
}

test('a container gets the devices that it requests, or an error with those that exist', NEEDS_NEW_DOCKER, async () => {
  assert.match(String(await fromPage(w1, 'See the devices of a node')), /"cdi","ID":"nvidia.com\/gpu=0"/)
  assert.deepEqual((await fromPage(w1, 'Give a device to a container')).map(gpusIn), ['gpu0,gpu1', 'gpu1'])
  assert.match(
    (await w1.tryDocker('run', '--rm', '--gpus', '3', IMAGE)).stderr,
    /gpu \(3 of them\).* describe nvidia.com\/gpu=0/,
  )
  assert.match((await m1.tryDocker('run', '--rm', '--gpus', 'all', IMAGE)).stderr, /describe no device/)
})

for (const runtime of ['crun', 'runc']) {
  test(`variables, mounts, groups and hooks of a device take effect with ${runtime}`, NEEDS_NEW_DOCKER, async () => {
    const library = join(directory, 'library')
    const log = join(directory, runtime)
    const stages = ['createRuntime', 'createContainer', 'poststart', 'poststop']
    writeFileSync(library, 'code')
    await describeDevices('fpga.yaml', {
      kind: 'example.com/fpga',
      devices: ['a', 'b'].map((name) => ({ name, containerEdits: { env: [`FPGA=${name}`], additionalGids: [44] } })),
      containerEdits: {
        mounts: [{ hostPath: library, containerPath: '/lib/fpga.so', options: ['ro', 'bind'] }],
        // crun fails with EPIPE if a hook ends before it has received the container's state.
        hooks: stages.map((hookName) => ({
          hookName,
          path: '/bin/sh',
          args: ['sh', '-c', `read state; echo ${hookName} >>${log}`],
        })),
      },
    })
    const flags = ['--rm', '--runtime', runtime, '--device', 'example.com/fpga=a', '--device', 'example.com/fpga=b']
    assert.equal(
      await w1.docker('run', ...flags, IMAGE, 'sh', '-c', 'echo $FPGA $(id -G) $(cat /lib/fpga.so)'),
      'b 0 44 code',
    )
    assert.deepEqual(readFileSync(log, 'utf8').trim().split('\n'), stages)
  })
}

test('tasks get different GPUs, wait for a free one, and keep their request when docker updates them', async () => {
  await fromPage(m1, 'Reserve devices for a service')
  assert.deepEqual((await inTasks('train', 1, 'ls', '/dev')).map(gpusIn), ['gpu0'])
  writeFileSync(join(directory, 'stack.yml'), /```yaml\n([^`]*)/.exec(readFileSync(PAGE, 'utf8'))?.[1] ?? '')
  await essaim('stack', 'deploy', '--detach', '-c', join(directory, 'stack.yml'), 'ml')
  assert.deepEqual((await inTasks('ml_train', 1, 'ls', '/dev')).map(gpusIn), ['gpu1'])
  await eventually('the reason for waiting', async () =>
    (await m1.docker('service', 'ps', '--no-trunc', 'ml_train')).includes(
      'missing device gpu on 1 node, insufficient free devices on 1 node',
    ),
  )
  await m1.docker('service', 'update', '--detach', '--label-add', 'a=b', 'ml_train')
  await m1.docker('service', 'rm', 'train')
  assert.deepEqual((await inTasks('ml_train', 2, 'ls', '/dev')).map(gpusIn).sort(), ['gpu0', 'gpu1'])
})

test('tasks share the devices that they request by name or as "all"', async () => {
  await essaim('service', 'create', '-d', '--name', 'all', '--replicas', '2', '--gpus', 'all', IMAGE)
  await essaim(
    'service',
    'create',
    '-d',
    '--name',
    'named',
    '--replicas',
    '2',
    '--device',
    'nvidia.com/gpu=GPU-b',
    IMAGE,
  )
  assert.deepEqual((await inTasks('all', 2, 'ls', '/dev')).map(gpusIn), ['gpu0,gpu1', 'gpu0,gpu1'])
  assert.deepEqual((await inTasks('named', 2, 'ls', '/dev')).map(gpusIn), ['gpu1', 'gpu1'])
})

test('a task mounts a part of an image that only another node has', NEEDS_NEW_DOCKER, async () => {
  await m1.docker('run', '--name', 'maker', IMAGE, 'sh', '-c', 'mkdir /model && echo 42 >/model/weights')
  await m1.docker('commit', 'maker', 'model:1')
  const mount = 'type=image,src=model:1,dst=/data,image-subpath=model'
  await m1.docker(
    'service',
    'create',
    '-d',
    '--name',
    'serve',
    '--constraint',
    'node.role==worker',
    '--mount',
    mount,
    IMAGE,
  )
  assert.deepEqual(await inTasks('serve', 1, 'cat', '/data/weights'), ['42'])
})
