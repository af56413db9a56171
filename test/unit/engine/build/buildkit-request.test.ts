/** Converts the requests of buildx to builds. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { askedBuild, cacheSources, toExport } from '../../../../src/engine/build/buildkit/request.ts'

test('frontend attributes become build options', () => {
  const asked = askedBuild(
    {
      filename: 'other',
      target: 'last',
      platform: 'linux/amd64',
      'no-cache': '',
      'image-resolve-mode': 'pull',
      'build-arg:A': '1',
      'label:l': 'x',
      'vcs:revision': 'abc',
      'add-hosts': 'a=1.2.3.4,b=::1',
      ulimit: 'nofile=1:2,core=0',
      'shm-size': '9',
      'force-network-mode': 'none',
      'cgroup-parent': '/p',
      memory: '7',
    },
    ['web'],
    [],
  )
  assert.deepEqual(asked, {
    dockerfile: 'other',
    tags: ['web'],
    target: 'last',
    arguments: { A: '1' },
    labels: { l: 'x' },
    cacheFrom: [],
    noCache: true,
    pull: true,
    remove: true,
    forceRemove: true,
    platform: 'linux/amd64',
    allowsHostNetwork: false,
    container: {
      ShmSize: 9,
      Memory: 7,
      CgroupParent: '/p',
      NetworkMode: 'none',
      ExtraHosts: ['a:1.2.3.4', 'b:::1'],
      Ulimits: [
        { Name: 'nofile', Soft: 1, Hard: 2 },
        { Name: 'core', Soft: 0, Hard: 0 },
      ],
    },
  })
})

for (const [attributes, message] of [
  [{ contextsubdir: 'web' }, /^contextsubdir is not supported/],
  [{ 'build-arg:BUILDKIT_SYNTAX': 'x' }, /^BUILDKIT_SYNTAX is not supported/],
  [{ 'no-cache': 'a,b' }, /^--no-cache-filter is not supported/],
  [{ platform: 'linux/amd64,linux/arm64' }, /^cannot build several platforms/],
  [{ 'attest:sbom': '' }, /^attest:sbom is not supported/],
  [{ ulimit: 'nofile' }, /^invalid ulimit: nofile/],
  [{ memory: '1g' }, /^invalid value "1g" for memory/],
] as const)
  test(`${JSON.stringify(attributes)} is refused`, () =>
    assert.throws(() => askedBuild(attributes, [], []), { message }))

test('an image stays in the engine, under its names, or its files go to the client', () => {
  const none = { exporter: '', exporterAttributes: {} }
  assert.deepEqual(toExport({ ...none, exporters: [{ type: 'moby', attributes: { name: 'a,b:1' } }] }), {
    tags: ['a', 'b:1'],
    files: undefined,
  })
  assert.deepEqual(toExport({ exporters: [], exporter: 'moby', exporterAttributes: { name: 'a' } }), {
    tags: ['a'],
    files: undefined,
  })
  assert.deepEqual(toExport({ ...none, exporters: [{ type: 'local', attributes: {} }] }), { tags: [], files: 'local' })
  assert.throws(
    () => toExport({ ...none, exporters: [{ type: 'oci', attributes: {} }] }),
    /^EssaimError: --output type=oci is not supported/,
  )
})

test('the cache of an image is its history', () => {
  const entry = (type: string, ref = ''): { readonly type: string; readonly attributes: Record<string, string> } => ({
    type,
    attributes: { ref },
  })
  assert.deepEqual(cacheSources({ cache: { exports: [entry('inline')], imports: [entry('registry', 'web')] } }), [
    'web',
  ])
  assert.throws(
    () => cacheSources({ cache: { exports: [entry('local')], imports: [] } }),
    /--cache-to type=local is not supported/,
  )
  assert.throws(
    () => cacheSources({ cache: { exports: [], imports: [entry('gha')] } }),
    /--cache-from type=gha is not supported/,
  )
})
