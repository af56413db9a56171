import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hasCode } from '../../../src/shared/base/errors.ts'
import type { ContainerCreateRequest } from '../../../src/shared/api-types/containers.ts'
import { mountRequests, type MountRequest } from '../../../src/engine/create/mount-requests.ts'
import { whole } from './whole-request.ts'

function mountsOf(request: ContainerCreateRequest): readonly MountRequest[] {
  const { config, hostConfig } = whole(request)
  return mountRequests(config, hostConfig, [], '/var/lib/essaim')
}

const TABLE: readonly (readonly [string, ContainerCreateRequest, Partial<MountRequest>])[] = [
  [
    'a directory of the host',
    { HostConfig: { Binds: ['/a:/b:ro,rslave'] } },
    { kind: 'bind', source: '/a', destination: '/b', rw: false, propagation: 'rslave', createSource: true },
  ],
  [
    'a named volume',
    { HostConfig: { Binds: ['vol:/b:nocopy'], VolumeDriver: 'local' } },
    { kind: 'volume', name: 'vol', destination: '/b', rw: true, noCopy: true, driver: 'local' },
  ],
  [
    'an anonymous volume by -v',
    { HostConfig: { Binds: ['/b'] } },
    { kind: 'volume', destination: '/b', anonymous: true },
  ],
  ['a volume of the image', { Volumes: { '/b/': {} } }, { kind: 'volume', destination: '/b', anonymous: true }],
  [
    'a bind by --mount',
    {
      HostConfig: {
        Mounts: [
          {
            Type: 'bind',
            Source: '/a',
            Target: '/b',
            ReadOnly: true,
            BindOptions: { NonRecursive: true, Propagation: 'shared' },
          },
        ],
      },
    },
    { kind: 'bind', source: '/a', rw: false, nonRecursive: true, propagation: 'shared', createSource: false },
  ],
  [
    'a volume by --mount',
    {
      HostConfig: {
        Mounts: [
          {
            Type: 'volume',
            Source: 'vol',
            Target: '/b',
            VolumeOptions: {
              NoCopy: true,
              Subpath: 'x/y',
              Labels: { a: 'b' },
              DriverConfig: { Name: 'local', Options: { type: 'nfs' } },
            },
          },
        ],
      },
    },
    { name: 'vol', noCopy: true, subpath: 'x/y', labels: { a: 'b' }, driver: 'local', driverOptions: { type: 'nfs' } },
  ],
  [
    'a tmpfs by --mount',
    {
      HostConfig: {
        Mounts: [
          {
            Type: 'tmpfs',
            Target: '/b',
            TmpfsOptions: { SizeBytes: 1000, Mode: 0o1777, Options: [['exec'], ['nr_inodes', '5']] },
          },
        ],
      },
    },
    { kind: 'tmpfs', options: ['size=1000', 'mode=1777', 'exec', 'nr_inodes=5'] },
  ],
  [
    'a tmpfs by --tmpfs',
    { HostConfig: { Tmpfs: { '/b': 'ro,size=1m' } } },
    { kind: 'tmpfs', rw: false, options: ['size=1m'] },
  ],
]

for (const [name, request, expected] of TABLE) {
  test(name, () => {
    const [mount] = mountsOf(request)
    for (const [key, value] of Object.entries(expected))
      assert.deepEqual(mount?.[key as keyof MountRequest], value, key)
  })
}

test('an explicit mount replaces image volumes and inherited mounts', () => {
  const { config, hostConfig } = whole({ Volumes: { '/b': {} }, HostConfig: { Binds: ['/a:/b'] } })
  const inherited = [
    { kind: 'volume' as const, name: 'v', source: '', destination: '/b', mode: '', rw: true, propagation: '' },
    {
      kind: 'volume' as const,
      name: 'w',
      source: '',
      destination: '/c',
      mode: '',
      rw: true,
      propagation: '',
      anonymous: true,
    },
  ]
  const found = mountRequests(config, hostConfig, inherited)
  assert.deepEqual(
    found.map((mount) => [mount.destination, mount.kind, mount.anonymous ?? false]),
    [
      ['/b', 'bind', false],
      ['/c', 'volume', false],
    ],
  )
})

const REFUSED: readonly (readonly [string, ContainerCreateRequest])[] = [
  ['a relative destination', { HostConfig: { Binds: ['/a:b'] } }],
  ['the root as destination', { HostConfig: { Binds: ['/a:/x/..'] } }],
  ['an unknown mode', { HostConfig: { Binds: ['/a:/b:fast'] } }],
  ['a volume name that is a path', { HostConfig: { Binds: ['a/b:/c'] } }],
  ['two mounts at one place', { HostConfig: { Binds: ['/a:/b'], Tmpfs: { '/b': '' } } }],
  ['a bind without source', { HostConfig: { Mounts: [{ Type: 'bind', Target: '/b' }] } }],
  [
    'a subpath that climbs',
    { HostConfig: { Mounts: [{ Type: 'volume', Source: 'v', Target: '/b', VolumeOptions: { Subpath: '../x' } }] } },
  ],
  [
    'recursive read-only by force of what can be written to',
    {
      HostConfig: {
        Mounts: [{ Type: 'bind', Source: '/a', Target: '/b', BindOptions: { ReadOnlyForceRecursive: true } }],
      },
    },
  ],
]

for (const [name, request] of REFUSED)
  test(`${name} is refused`, () =>
    assert.throws(
      () => mountsOf(request),
      (error) => hasCode(error, 'bad-mount') || hasCode(error, 'duplicate-mount'),
    ))

test('other mount types are not supported', () => {
  assert.throws(
    () => mountsOf({ HostConfig: { Mounts: [{ Type: 'cluster', Source: 'x', Target: '/b' }] } }),
    (error) => hasCode(error, 'mount-type'),
  )
})

for (const [bind, propagation] of [
  ['/:/m', 'rslave'],
  ['/var/lib/essaim:/m:rshared', 'rshared'],
  ['/var/x/../lib/essaim/containers/:/m', 'rslave'],
  ['/var/lib/essaim-other:/m', 'rprivate'],
  ['/var/li:/m', 'rprivate'],
  ['/:/m:ro', 'rprivate'],
  ['/:/m:ro,rslave', 'rslave'],
] as const) {
  test(`with the data root /var/lib/essaim, the bind ${bind} is ${propagation}`, () => {
    assert.equal(mountsOf({ HostConfig: { Binds: [bind] } })[0]?.propagation, propagation)
  })
}
