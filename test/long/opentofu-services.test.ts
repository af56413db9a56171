/** Which names of images give OpenTofu's `docker_service` an empty plan: see docs/reference/compatibility.md. */
// Needs: tofu terraform-provider-docker
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'

const PROVIDER = execFileSync('sh', ['-c', 'command -v terraform-provider-docker'], { encoding: 'utf8' })
const SETTINGS = `provider_installation {\n dev_overrides { "kreuzwerker/docker" = "${dirname(PROVIDER)}" }\n}`
const SHORT = 'web:1'
const FULL = 'registry.invalid/shop/web:1'

let cluster: TestCluster
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'tofu', hosts: ['m1'] })
  m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(SHORT)])
  await m1.docker('tag', SHORT, FULL)
})
after(() => cluster[Symbol.asyncDispose]())

/** Creates a service for each image, and returns the names of those that the next plan would change. */
async function listUnsettled(images: Readonly<Record<string, string>>): Promise<readonly string[]> {
  const directory = mkdtempSync(join(m1.host.stateDir, 'tofu-'))
  const services = Object.entries(images).map(
    ([name, image]) => [name, { name, task_spec: { container_spec: { image } } }] as const,
  )
  const configuration = {
    terraform: { required_providers: { docker: { source: 'kreuzwerker/docker' } } },
    provider: { docker: { host: `unix://${m1.socket}` } },
    resource: { docker_service: Object.fromEntries(services) },
  }
  writeFileSync(join(directory, 'main.tf.json'), JSON.stringify(configuration))
  writeFileSync(join(directory, 'tofurc'), SETTINGS)
  const script = `cd ${directory}; tofu apply -auto-approve >/dev/null; tofu plan -no-color`
  const { status, stdout, stderr } = await runCommand('sh', ['-ec', script], { env: { TF_CLI_CONFIG_FILE: 'tofurc' } })
  assert.equal(status, 0, stderr)
  return stdout.match(/(?<=# docker_service\.)\w+/g) ?? []
}

test('the plan is empty only for an image with a digest', async () => {
  await m1.docker('service', 'create', '--detach', '--name', 'sample', '--replicas', '0', SHORT)
  const digest = await m1.docker(
    'service',
    'inspect',
    '--format',
    '{{.Spec.TaskTemplate.ContainerSpec.Image}}',
    'sample',
  )
  assert.match(digest, /@sha256:/)
  assert.deepEqual(await listUnsettled({ short: SHORT, full: FULL, digest }), ['full', 'short'])
})

test('DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 does not help, because the provider pins the image itself', async () => {
  await m1.killDaemon('SIGTERM')
  m1.environment = { DOCKER_SERVICE_PREFER_OFFLINE_IMAGE: '1' }
  await m1.startDaemon()
  await eventually('the manager', () => m1.docker('node', 'ls'))
  assert.deepEqual(await listUnsettled({ offline: SHORT }), ['offline'])
})
