/** A release writes the project's files into a volume. It asks first if the volume would lose something of its own. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Mount, MountType, ReleaseService } from '../../../../../proto/gen/objects.ts'
import { RebuildPolicy, SeedChange, type DesiredStack, type ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import { containerOf } from '../../../../../src/manager/facts/service-state.ts'
import type { ReleaseProject } from '../../../../../src/shared/api-types/releases.ts'
import { ReleaseScene, toRequest, toRollback } from '../../../../sim/release-scene.ts'
import { volumeWorkers } from '../../../../sim/volume-worker.ts'

const VOLUME = 'shop_config'

interface Deployment {
  /** What the node of the volume says about the new files. */
  readonly report?: Partial<SeedChange>
  /** What the client says about its directory. */
  readonly project?: Partial<ReleaseProject>
  readonly untracked?: string
  /** The content of the secret `key` and of the config `settings`. */
  readonly payload?: string
  readonly desired?: Partial<DesiredStack>
}

function toDeployment(image: string, deployment: Deployment): ReleaseRequest {
  const { report, project = { IsInGit: true }, untracked = '', payload = 'first', desired } = deployment
  const services = { web: { secret: 'key', config: 'settings' } }
  const request = toRequest({ services, secrets: { key: payload }, configs: { settings: payload } })
  assert.ok(request.target?.$case === 'desired')
  const [web] = request.target.value.services
  const seed = { directory: './config', image, untracked }
  const mount = Mount.fromPartial({ type: MountType.VOLUME, source: VOLUME, target: '/config', volume: { seed } })
  const runtime = { $case: 'container', value: { ...containerOf(web?.spec), mounts: [mount] } } as const
  const service = ReleaseService.fromPartial({ ...web, spec: { ...web?.spec, task: { ...web?.spec?.task, runtime } } })
  const projectJson = JSON.stringify({ Folder: 'shop', Marks: [], LacksCommit: false, ...project })
  return {
    ...request,
    seedChanges: report ? [SeedChange.fromPartial({ volume: VOLUME, isExact: true, ...report })] : [],
    target: { $case: 'desired', value: { ...request.target.value, services: [service], projectJson, ...desired } },
  }
}

async function startWithFirstVersion(project?: Partial<ReleaseProject>): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  assert.equal((await scene.deploy(toDeployment('files:1', project ? { project } : {}))).State, 'complete')
  return scene
}

/** Returns the questions of the plan for a second version. */
async function planNextVersion(deployment: Deployment): Promise<readonly string[]> {
  const scene = await startWithFirstVersion(deployment.project)
  const { Questions } = await scene.plan(toDeployment('files:2', deployment))
  return Questions.map(({ ID }) => ID)
}

const CHANGED = { conflicts: ['app.conf'], conflictCount: 1 }
const DELETED = { deleted: ['old.conf'], deletedCount: 1 }
const REPLACED = { replaced: ['secret.key'], replacedCount: 1 }

const CASES: readonly (readonly [name: string, deployment: Deployment, question?: string])[] = [
  ['a changed file needs no question', { report: { written: ['app.conf'], writtenCount: 1 } }],
  ['a file that git no longer has is deleted without a question', { report: DELETED }],
  ['a release asks before it overwrites a file that a task has changed', { report: CHANGED }, 'changed-files'],
  [
    'a release asks before an empty directory deletes all files',
    { report: { ...DELETED, isEmpty: true } },
    'deleted-files',
  ],
  ['a release asks before it replaces a file that git does not track', { report: REPLACED }, 'replaced-files'],
  [
    'a release that ships untracked files asks if it cannot tell what they replace',
    { report: { isExact: false }, untracked: 'ship' },
    'replaced-files',
  ],
  ['a project without git replaces its files without a question', { report: REPLACED, project: { IsInGit: false } }],
  ['a client that does not say what git ignores may deploy if nothing is deleted', { report: {}, project: {} }],
]

for (const [name, deployment, question] of CASES)
  test(name, async () => {
    assert.deepEqual(await planNextVersion(deployment), question === undefined ? [] : [`${question}:${VOLUME}`])
  })

test('a client that does not say what git ignores is refused if a file may be deleted', async () => {
  for (const report of [DELETED, { isExact: false }])
    await assert.rejects(planNextVersion({ report, project: {} }), { code: 'client-too-old' })
})

test('a copy of the project without git asks before it replaces an untracked file of a checkout', async () => {
  const scene = await startWithFirstVersion()
  const copy = toDeployment('files:2', { report: REPLACED, project: { IsInGit: false } })
  await scene.accept(copy, `replaced-files:${VOLUME}`)
})

test('a new service asks before it overwrites a changed file of an existing volume', async () => {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  await scene.accept(toDeployment('files:1', { report: CHANGED }), `changed-files:${VOLUME}`)
})

test('a rollback asks about the files of its own version, and about those of no other', async () => {
  const scene = await startWithFirstVersion()
  await scene.deploy(toDeployment('files:2', {}))
  const rollBack = (changedIn: string): ReleaseRequest => ({
    ...toRollback(1),
    seedChanges: ['files:1', 'files:3'].map((image) =>
      SeedChange.fromPartial({ volume: VOLUME, image, isExact: true, ...(image === changedIn ? CHANGED : {}) }),
    ),
  })
  await scene.accept(rollBack('files:1'), `changed-files:${VOLUME}`)
  await scene.accept(rollBack('files:3'))
})

test('a release asks before it replaces a secret or config that git does not track', async () => {
  const plan = (Secrets: string[], Configs: string[]) =>
    planNextVersion({ payload: 'second', project: { IsInGit: true, Untracked: { Secrets, Configs } } })
  assert.deepEqual(await plan(['shop_key'], []), ['replaced-secret:shop_key'])
  assert.deepEqual(await plan([], ['shop_settings']), ['replaced-config:shop_settings'])
  assert.deepEqual(await plan([], []), [])
})

test('a rollback assumes the worst if a node has no record of its version', async () => {
  const scene = await startWithFirstVersion()
  await scene.deploy(toDeployment('files:2', {}))
  const seedChanges = [SeedChange.fromPartial({ volume: VOLUME, ...CHANGED })]
  await scene.accept({ ...toRollback(1), seedChanges }, `changed-files:${VOLUME}`)
})

test('a deployment from a repository asks before it replaces an untracked file', async () => {
  const scene = await startWithFirstVersion({ IsInGit: false })
  const desired = { commit: 'a'.repeat(40), projectJson: undefined }
  await scene.accept(toDeployment('files:2', { report: REPLACED, desired }), `replaced-files:${VOLUME}`)
})

test('a one-off command asks before it changes the files of a running service', async () => {
  const scene = await startWithFirstVersion()
  const report = { written: ['app.conf'], writtenCount: 1 }
  const desired = { run: 'shop_web', isPartial: true, rebuild: RebuildPolicy.NEVER }
  await scene.accept(toDeployment('files:2', { report, desired }), `live-files:${VOLUME}`)
})
