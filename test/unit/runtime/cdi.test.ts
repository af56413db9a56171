import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { selectDevices, type RequestedDevices } from '../../../src/shared/base/device-requests.ts'
import { DeviceCatalog } from '../../../src/runtime/cdi/index.ts'

const request = (fields: Partial<RequestedDevices>): RequestedDevices => ({
  driver: '',
  count: 0,
  ids: [],
  capabilities: ['gpu'],
  ...fields,
})
const DEVICES = new Map([
  ['amd.com/gpu', ['0', '1']],
  ['nvidia.com/gpu', ['10', '2', 'GPU-a', 'GPU-b', 'all']],
  ['x.org/fpga', ['left']],
])

const SELECTIONS: readonly (readonly [string, Partial<RequestedDevices>, string | undefined])[] = [
  ['a count takes the lowest numbers of the preferred vendor', { count: 1 }, 'nvidia.com/gpu=2'],
  ['further names of a device do not count', { count: 3 }, undefined],
  ['"all" is the device of this name', { count: -1 }, 'nvidia.com/gpu=all'],
  ['"all" is every device if none has this name', { driver: 'amd', count: -1 }, 'amd.com/gpu=0,amd.com/gpu=1'],
  ['ids are completed with the kind', { ids: ['GPU-a', 'x.org/fpga=left'] }, 'nvidia.com/gpu=GPU-a,x.org/fpga=left'],
  ['a capability selects the class', { count: 1, capabilities: ['fpga'] }, 'x.org/fpga=left'],
  ['a driver can be a kind', { count: 1, driver: 'x.org/fpga' }, 'x.org/fpga=left'],
  ['another vendor does not fit', { count: -1, driver: 'intel' }, undefined],
]
for (const [name, fields, expected] of SELECTIONS)
  test(name, () => assert.equal(selectDevices(request(fields), DEVICES)?.join(), expected))

const file = (name: string, edits: string): string =>
  `{ cdiVersion: 1.0.0, kind: x.org/gpu, devices: [{ name: ${name}, containerEdits: { ${edits} } }] }`

function catalogOf(t: TestContext, files: Readonly<Record<string, string>>): DeviceCatalog {
  const root = mkdtempSync('/tmp/essaim-cdi-')
  t.after(() => rmSync(root, { recursive: true }))
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), text)
  }
  return new DeviceCatalog([join(root, 'etc'), join(root, 'run')])
}

test('a later directory replaces a device, and two files of one directory conflict', async (t) => {
  const catalog = catalogOf(t, {
    'etc/a.yaml': file('a', 'env: [FROM=etc]'),
    'run/a.yaml': file('a', 'env: [FROM=run], hooks: null'),
    'etc/b1.yaml': file('b', ''),
    'etc/b2.yaml': file('b', ''),
  })
  assert.deepEqual(await catalog.editsFor([request({ ids: ['a'] })]), [{}, { env: ['FROM=run'] }])
  await assert.rejects(catalog.editsFor([request({ ids: ['b'] })]), /both .*b1.yaml and .*b2.yaml describe it/)
})

const INVALID: readonly (readonly [string, RegExp])[] = [
  ['', /an object is expected/],
  ['{ [', /bad.yaml is ignored/],
  [file('a/b', ''), /invalid name/],
  [file('a', 'mounts: [{ hostPath: /x }]'), /device "a": containerEdits.mounts is invalid/],
  [file('a', 'hooks: [{ hookName: never, path: /x }]'), /hooks is invalid/],
  [file('a', 'intelRdt: {}'), /intelRdt is not supported/],
]
for (const [text, reason] of INVALID) {
  test(`an invalid file hides only its own devices: ${reason.source}`, async (t) => {
    const { devices, problems } = await catalogOf(t, { 'etc/bad.yaml': text, 'etc/good.yaml': file('good', '') }).list()
    assert.deepEqual(
      devices.map(({ name }) => name),
      ['good'],
    )
    assert.match(problems.join(), reason)
  })
}
