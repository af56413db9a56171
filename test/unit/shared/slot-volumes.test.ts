/** The names of slot volumes, which paths get one, and what a Dockerfile says about its image's paths. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { MountType, ServiceSpec } from '../../../proto/gen/objects.ts'
import { SLOT_PLACEHOLDER, toSlotVolumeSource } from '../../../src/shared/api-types/slot-volumes.ts'
import { resolvePath } from '../../../src/shared/base/clean-path.ts'
import { parseDockerfile, predictPaths } from '../../../src/shared/dockerfile/index.ts'
import { classifyPaths, toImageVolumes } from '../../../src/shared/service-spec/slot-volumes.ts'

test('two paths or services never get the same volume, and each name is valid', async () => {
  const unit = fc.constantFrom('a', 'b', '/', '-', '_', '.', ' ', 'é', 'x'.repeat(50))
  const path = fc.string({ unit, maxLength: 6 }).map((text) => resolvePath('/', `${text}a`))
  const place = fc.tuple(fc.constantFrom('s_a', 's_a-b', 's_a_b'), path)
  await fc.assert(
    fc.property(fc.uniqueArray(place, { selector: String, minLength: 100 }), (places) => {
      const names = places.map((each) => toSlotVolumeSource(...each).replace(SLOT_PLACEHOLDER, '1'))
      assert.equal(new Set(names).size, names.length)
      for (const name of names) assert.match(name, /^[a-z][\w.-]{1,120}$/)
    }),
    { numRuns: 20 },
  )
  // Stored volumes have these names.
  assert.equal(toSlotVolumeSource('shop_web', '/var/www/html/'), 'shop_web.var-www-html.{{.Task.Slot}}')
  assert.equal(toSlotVolumeSource('shop_web', '/a-b'), 'shop_web.a-b.2a89df63.{{.Task.Slot}}')
})

test("an image's paths are normalised, and those that a mount would misread are left out", () => {
  assert.deepEqual(toImageVolumes(['/b/', '/../a', '/b', 'relative', '/', '/{{.Node.ID}}', '/x\ny']), ['/a', '/b'])
})

test('a path is data unless it is covered, read-only, a mask or a known place of scratch files', () => {
  const mounts = [
    { type: MountType.VOLUME, target: '/notes/' },
    { type: MountType.VOLUME, target: '/app/node_modules' },
    { type: MountType.VOLUME, target: '/read-only', readOnly: true },
    { type: MountType.VOLUME, target: '/nfs', volume: { driverOptions: { device: ':/export' } } },
    { type: MountType.TMPFS, target: '/covered/' },
  ]
  const classify = (labels: Readonly<Record<string, string>>) =>
    classifyPaths(
      ServiceSpec.fromPartial({
        annotations: { labels },
        task: { runtime: { $case: 'container', value: { mounts } } },
      }),
      ['/covered', '/covered/below', '/nfs', '/tmp', '/tmp/uploads'],
    )
  assert.deepEqual(classify({}), {
    data: ['/notes', '/covered/below', '/tmp/uploads'],
    scratch: ['/app/node_modules', '/tmp'],
  })
  assert.deepEqual(classify({ 'essaim.volume.data': '/tmp/', 'essaim.volume.scratch': '/notes, /covered/below' }), {
    data: ['/tmp', '/tmp/uploads'],
    scratch: ['/notes', '/app/node_modules', '/covered/below'],
  })
})

test('the paths of a Dockerfile follow its stages, variables and working directories', () => {
  const dockerfile = parseDockerfile(`FROM node AS tools
VOLUME /unused
COPY . /unused
FROM node AS base
ARG ROOT=/srv
ENV APP=$ROOT/app
WORKDIR $APP
VOLUME ["$APP/public", "$UNKNOWN/data"]
FROM base AS web
COPY package*.json run.sh ./
COPY --from=tools /unused dist
FROM wordpress AS theme
COPY theme wp-content/themes`)
  assert.deepEqual(predictPaths(dockerfile, { target: 'web', args: { ROOT: '/opt' } }), {
    volumes: ['/opt/app/public'],
    destinations: ['/opt/app/package*.json', '/opt/app/run.sh', '/opt/app/dist'],
  })
  assert.deepEqual(predictPaths(dockerfile, { target: '', args: {} }), { volumes: [], destinations: ['/'] })
})
