import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import type { OciSeccomp, OciSpec } from '../../../../src/runtime/oci/runtime-spec.ts'
import { SeccompFilters } from '../../../../src/runtime/container/seccomp-filters.ts'

const directory = mkdtempSync(join(tmpdir(), 'seccomp-filters-'))
after(() => rmSync(directory, { recursive: true }))
const file = join(directory, 'seccomp.bpf')
writeFileSync(file, 'compiled')
const FILTER = 'run.oci.seccomp_bpf_data'

const profile = (name: string): OciSeccomp => ({
  defaultAction: 'SCMP_ACT_ALLOW',
  flags: ['SECCOMP_FILTER_FLAG_LOG'],
  syscalls: [{ names: [name], action: 'SCMP_ACT_ERRNO' }],
})

function spec(seccomp: OciSeccomp | undefined, annotations?: Readonly<Record<string, string>>): OciSpec {
  return {
    ociVersion: '1.0.2',
    process: { user: { uid: 0, gid: 0 }, args: ['true'], env: [], cwd: '/' },
    root: { path: '/', readonly: false },
    mounts: [],
    ...(annotations === undefined ? {} : { annotations }),
    linux: { namespaces: [], cgroupsPath: '/x', resources: {}, ...(seccomp === undefined ? {} : { seccomp }) },
  }
}

test('a compiled profile is replaced by its filter and a fallback that denies everything', () => {
  const filters = new SeccompFilters()
  assert.deepEqual(filters.apply(spec(profile('a'))), spec(profile('a')))
  filters.learn(spec(profile('a')), file)
  const applied = filters.apply(spec(profile('a'), { kept: 'yes' }))
  assert.deepEqual(applied.annotations, { kept: 'yes', [FILTER]: Buffer.from('compiled').toString('base64') })
  assert.deepEqual(applied.linux.seccomp, {
    defaultAction: 'SCMP_ACT_ERRNO',
    flags: ['SECCOMP_FILTER_FLAG_LOG'],
    syscalls: [],
  })
  assert.deepEqual(filters.apply(spec(profile('b'))), spec(profile('b')), 'another profile has another filter')
})

test('a container without a profile neither uses nor fills the cache', () => {
  const filters = new SeccompFilters()
  filters.learn(spec(undefined), file)
  assert.deepEqual(filters.apply(spec(undefined)), spec(undefined))
})

test('a container with a user-provided filter neither uses nor fills the cache', () => {
  const filters = new SeccompFilters()
  for (const name of [FILTER, 'run.oci.seccomp_fail_unknown_syscall'])
    filters.learn(spec(profile('a'), { [name]: 'own' }), file)
  assert.deepEqual(filters.apply(spec(profile('a'))), spec(profile('a')))
  filters.learn(spec(profile('a')), file)
  assert.deepEqual(filters.apply(spec(profile('a'), { [FILTER]: 'own' })), spec(profile('a'), { [FILTER]: 'own' }))
})

test('nothing is cached if the runtime wrote no file', () => {
  const filters = new SeccompFilters()
  filters.learn(spec(profile('a')), join(directory, 'missing'))
  assert.deepEqual(filters.apply(spec(profile('a'))), spec(profile('a')))
})
