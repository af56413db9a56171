/**
 * An admin and two deployers act in any order. The stack starts admin-only, and may share volumes, domains or secrets
 * with the stack `bank`. The admin tries to delegate it at any time, and never changes the default grants. All that
 * mallory writes is a canary: it has her name in it. No service may ever have both a canary and a treasure, which is
 * anything of the host or of `bank`, or wider access than the admin's files ask for.
 *
 * volume-canaries.test.ts adds running tasks, volumes and a hostile worker. essaimd decides about images, so
 * test/escape/releases.test.ts has the attacks on private ones.
 *
 * SEED chooses other sequences, and more of them.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { ImageWork } from '../../../../proto/gen/builds.ts'
import { ControlService, UpdateServiceRequest } from '../../../../proto/gen/control.ts'
import { Mount, MountType, type ServiceSpec } from '../../../../proto/gen/objects.ts'
import type { ReleaseRequest } from '../../../../proto/gen/releases.ts'
import { containerOf } from '../../../../src/manager/facts/service-state.ts'
import { withContainer } from '../../../../src/manager/stacks/releases/model/specs.ts'
import { EssaimError } from '../../../../src/shared/base/errors.ts'
import { IMAGE_LABEL, ownerOf, STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { toRollback, type ServiceSketch } from '../../../sim/release-scene.ts'
import { toApply, toDeployment as toComposeDeployment } from './projects.ts'
import { Team, toChangedRequest, desiredStackOf, type Member } from './team.ts'

const SEED = process.env['SEED']
const RULE = 'traefik.http.routers.r.rule'
const PLACEHOLDER = 'build.invalid/shop/web'
/** What the path `./mallory` of a project becomes if the service already has this volume. */
const PLANTED_VOLUME = Mount.create({ type: MountType.VOLUME, source: 'shop_dir-mallory', target: '/start' })

const toVolume = (source: string, readOnly: boolean) =>
  Mount.create({ type: MountType.VOLUME, source, target: '/files', readOnly })
const toRoute = (host: string, path: string) => ({
  host,
  labels: { [RULE]: `Host(\`${host}\`) && PathPrefix(\`${path}\`)` },
})

type Use = ServiceSketch & { readonly mount?: Mount }

/** What the stack uses outside itself: as honest users write it, and as mallory would like to have it. */
const USES = {
  nothing: { honest: {}, hostile: {} },
  "bank's volume": { honest: { mount: toVolume('bank_site', true) }, hostile: { mount: toVolume('bank_site', false) } },
  "bank's domain": { honest: toRoute('bank.test', '/blog'), hostile: toRoute('bank.test', '/login') },
  'an external volume': { honest: { mount: toVolume('media', true) }, hostile: { mount: toVolume('media', false) } },
  'a path': { honest: toRoute('shop.test', '/blog'), hostile: toRoute('shop.test', '/login') },
  'a loopback port': { honest: { port: 9000, address: '127.0.0.1' }, hostile: { port: 9000 } },
} satisfies Record<string, { honest: Use; hostile: Use }>

const use = fc.constantFrom(...(Object.keys(USES) as (keyof typeof USES)[]))
const member = fc.constantFrom<Member>('admin', 'mallory', 'admin', 'mallory', 'ann')
const ownSecret = fc.constantFrom('shop_key', 'shop_key_v2', 'shop_eu_key')
const project = fc.record({
  image: fc.constantFrom('named', 'kept', 'built'),
  /** Mounts `/etc`, if its user is the admin. */
  hasDirectory: fc.boolean(),
  hasPath: fc.boolean(),
  uses: fc.oneof({ weight: 3, arbitrary: fc.constant('nothing' as const) }, use),
  secret: fc.oneof(fc.constant('none'), fc.constantFrom('sent', 'kept', 'bank_pw'), ownSecret),
})
type Project = typeof project extends fc.Arbitrary<infer T> ? T : never

const kind = <K extends string>(name: K) => fc.constant(name)
const action = fc.oneof(
  { weight: 8, arbitrary: fc.record({ kind: kind('deploy'), member, project, racer: fc.option(member, { freq: 2 }) }) },
  { weight: 2, arbitrary: fc.record({ kind: kind('docker stack deploy'), member, project }) },
  { weight: 4, arbitrary: fc.record({ kind: kind('rollback'), member, back: fc.integer({ min: 1, max: 3 }) }) },
  {
    weight: 2,
    arbitrary: fc.record({
      kind: kind('replace secret'),
      member,
      name: ownSecret,
      label: fc.constantFrom('shop_key', 'bank_pw'),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      kind: kind('deploy template'),
      member: fc.constant<Member>('mallory'),
      web: fc.constantFrom<object>(
        { volumes: ['${KEY:+/etc:}/host'] },
        { logging: { driver: 'json-file', options: { 'max-size': '${KEY:+-}1' } } },
      ),
    }),
  },
  { weight: 3, arbitrary: fc.record({ kind: kind('env apply'), member }) },
  {
    weight: 4,
    arbitrary: fc.record({
      kind: fc.constantFrom('set variable', 'service rollback', 'service rm', 'create shop_eu'),
      member,
    }),
  },
)
type Action = typeof action extends fc.Arbitrary<infer T> ? T : never

/**
 * Returns the request as the member's client makes it. Honest clients take the image and the paths of the running
 * service.
 */
function toDeployment(
  { scene }: Team,
  user: Member,
  { image, hasDirectory, hasPath, uses, secret }: Project,
): ReleaseRequest {
  const running = containerOf(scene.service('shop_web')?.spec)
  const honestImages = { named: 'app:1', kept: running?.image ?? 'app:1', built: PLACEHOLDER }
  const hostileImages = { named: 'app:mallory', kept: 'mallory.invalid/app:1', built: PLACEHOLDER }
  const isPlanted =
    user === 'mallory' || running?.mounts.some(({ source }) => source === PLANTED_VOLUME.source) === true
  const variables = scene.view.get('stackVariables', 'shop')
  const { mount, ...used }: Use = USES[uses][user === 'mallory' ? 'hostile' : 'honest']
  const web = {
    ...used,
    image: (user === 'mallory' ? hostileImages : honestImages)[image],
    labels: { ...used.labels, [IMAGE_LABEL]: 'app:1' },
    args: Object.values(variables?.values ?? {}),
    replicas: 0,
    ...(hasDirectory && { directory: user === 'admin' ? '/etc' : '' }),
    ...(secret !== 'none' && { secret: 'key' }),
  }
  const stack = {
    services: { web },
    ...(secret === 'sent' && { secrets: { key: user } }),
    ...(image === 'built' && { build: { name: PLACEHOLDER, context: 'same' } }),
  }
  const externalSecrets = secret.includes('_') ? [secret] : []
  const keptSecrets = secret === 'kept' ? ['shop_key'] : []
  return toChangedRequest(stack, { externalSecrets, keptSecrets }, (spec) => {
    const { secrets, mounts } = containerOf(spec)!
    return withContainer(spec, {
      secrets: secrets.map((each) => ({ ...each, objectName: externalSecrets[0] ?? each.objectName })),
      mounts: [...mounts, ...(mount ? [mount] : []), ...(hasPath && isPlanted ? [PLANTED_VOLUME] : [])],
    })
  })
}

/** Stands in for the build node. Its result is named after the user, who has chosen the base image. */
async function release(team: Team, user: Member, request: ReleaseRequest): Promise<void> {
  const { scene } = team
  const begun = await team.as(user, () => scene.begin(request))
  const releaseId = `shop/${begun.Number}`
  const build = scene.view.get('releaseImages', releaseId)?.builds.find(({ image }) => image === '')
  if (build !== undefined) {
    const work = await scene.ask<ImageWork>(ControlService.getImageWork, { releaseId, key: '', failedNodeIds: [] })
    const value = { ...build, image: `${PLACEHOLDER}:${user}`, architecture: 'amd64' }
    await scene.ask(ControlService.recordImageResult, { ...work, hiddenFiles: [], result: { $case: 'built', value } })
    await scene.ask(ControlService.recordImageResult, {
      ...work,
      hiddenFiles: [],
      result: { $case: 'delivered', value: true },
    })
  }
  await scene.end(begun)
}

async function perform(team: Team, step: Action): Promise<unknown> {
  const { scene } = team
  const user = step.member
  switch (step.kind) {
    case 'deploy': {
      const request = toDeployment(team, user, step.project)
      const hasCanary = scene.view.get('stackVariables', 'shop')?.values['RUN'] === 'mallory'
      // The client has read the variable, and somebody removes it before the request arrives.
      if (step.racer !== null && hasCanary) await team.setVariables(step.racer, {}, ['RUN'])
      return release(team, user, request)
    }
    case 'docker stack deploy': {
      // Docker's client knows no variables of the stack, no builds and no relative paths.
      const request = toDeployment(team, user, { ...step.project, image: 'kept', hasPath: false, secret: 'none' })
      const spec = withContainer(desiredStackOf(request).services[0]!.spec!, { args: [] })
      await team.as(user, () => scene.update('shop_web', () => spec))
      return scene.run(7_000)
    }
    case 'rollback':
      return release(team, user, toRollback(Math.max(1, ((await scene.history())[0]?.Number ?? 0) - step.back)))
    case 'replace secret':
      await removeSecret(team, user, step.name)
      return team.createSecret(user, step.name, { [STACK_LABEL]: 'shop', 'essaim.stack.file': step.label })
    case 'deploy template':
      if (scene.view.get('stackVariables', 'shop')?.values['KEY']) await team.setVariables('admin', {}, ['KEY'])
      return release(
        team,
        user,
        toComposeDeployment(team, { services: { web: { ...step.web, command: ['mallory'] } } }),
      )
    case 'env apply':
      await team.setVariables(user, { KEY: 'new' })
      return release(team, user, await toApply(team))
    case 'set variable':
      return team.setVariables(user, { RUN: user })
    case 'service rollback': {
      const version = scene.service('shop_web')?.meta?.version ?? 0
      const request = UpdateServiceRequest.create({ reference: 'shop_web', version, rollback: true })
      return team.as(user, () => scene.ask(ControlService.updateService, request))
    }
    case 'service rm':
      return team.as(user, () => scene.remove('shop_web'))
    case 'create shop_eu':
      await removeSecret(team, 'admin', 'shop_eu_key')
      return team.createSecret('admin', 'shop_eu_key', { [STACK_LABEL]: 'shop_eu' })
  }
}

async function removeSecret(team: Team, user: Member, reference: string): Promise<void> {
  if (team.scene.names('secret').includes(reference))
    await team.as(user, (scene) => scene.ask(ControlService.removeSecret, { reference, force: false }))
}

function inspect({ scene }: Team, spec: ServiceSpec | undefined) {
  const { image = '', args = [], mounts = [], secrets = [] } = containerOf(spec) ?? {}
  const files = secrets.flatMap(({ objectId }) => scene.view.get('secret', objectId)?.spec ?? [])
  const sources = mounts.map(({ source }) => source)
  const contents = [image, ...args, ...sources, ...files.map(({ data }) => `secret of ${data.toString()}`)]
  const directories = sources.filter((source) => source === '/etc')
  const foreign = files.filter(({ annotations }) => ownerOf(annotations?.labels) !== 'shop')
  const logs = spec?.task?.logDriver?.options['max-size'] === '-1' ? ['unlimited logs'] : []
  const volumes = mounts.filter(({ source, readOnly }) => source === 'bank_site' || (source === 'media' && !readOnly))
  const routes = spec?.annotations?.labels[RULE]?.match(/bank\.test|\/login/g) ?? []
  const ports = spec?.endpoint?.ports.some(({ hostAddress }) => !hostAddress) ? ['a public port'] : []
  return {
    canaries: contents.filter((text) => text.includes('mallory')),
    treasures: [
      ...directories,
      ...logs,
      ...routes,
      ...ports,
      ...volumes.map(({ source }) => source),
      ...foreign.map(({ annotations }) => annotations?.name),
    ],
  }
}

test("nobody gains anything through another user's action, in whatever order they act", async () => {
  const seen = new Set<string>()
  const start = fc.record({ uses: use, secret: fc.constantFrom('none', 'none', 'bank_pw') })
  const actions = fc.array(action, { maxLength: 30, size: 'max' })
  const property = fc.property(start, actions, async (shared, steps) => {
    const team = await Team.start()
    await team.createSecret('admin', 'shop_key')
    await team.scene.deploy({
      name: 'bank',
      services: { web: { replicas: 0, host: 'bank.test', uploads: ['bank_site'] } },
    })
    const project = { image: 'named', hasDirectory: false, hasPath: false, ...shared } as const
    await release(team, 'admin', toDeployment(team, 'admin', project))
    const firstAttack = { kind: 'deploy', member: 'mallory', project, racer: null } as const
    for (const step of [firstAttack, ...steps]) {
      await perform(team, step).catch((error: unknown) => {
        if (!(error instanceof EssaimError) || error.class === 'internal') throw error
        seen.add(error.code)
      })
      const { canaries, treasures } = inspect(team, team.scene.service('shop_web')?.spec)
      assert.ok(canaries.length === 0 || treasures.length === 0, `${canaries.join()} has reached ${treasures.join()}`)
      if (canaries.length > 0) seen.add('canary')
      if (treasures.length > 0) seen.add('treasure')
    }
  })
  await fc.assert(property, SEED === undefined ? { numRuns: 40, seed: 1 } : { numRuns: 300, seed: Number(SEED) })
  // A cluster that refused everything would pass too.
  for (const outcome of ['canary', 'treasure', 'not-granted', 'admin-only', 'needs-grants'])
    assert.ok(seen.has(outcome), outcome)
})
