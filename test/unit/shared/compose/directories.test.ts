/** What the writable directories of a project become, and which of their files the volumes get. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import * as fc from 'fast-check'
import type { Mount } from '../../../../src/shared/api-types/containers.ts'
import type { UntrackedChoice } from '../../../../src/shared/api-types/seeds.ts'
import type { ComposeDirectory } from '../../../../src/shared/compose/files.ts'
import { loadComposeFiles } from '../../../../src/shared/compose/load.ts'
import { toRelease, type ProjectRelease } from '../../../../src/shared/compose/release.ts'
import { NOTHING_RUNS, type RunningStack } from '../../../../src/shared/compose/running.ts'

interface Project {
  /** The `volumes` of each service, by its image. `app` is built from the project. */
  readonly services: Readonly<Record<string, readonly string[]>>
  /** The paths of the files. Git does not track those that start with `?`. */
  readonly files?: readonly string[]
  readonly dockerfile?: string
  readonly choice?: UntrackedChoice
  readonly named?: Readonly<Record<string, UntrackedChoice>>
  readonly running?: RunningStack
  readonly variables?: Readonly<Record<string, string>>
}

function toDirectory(contents: ReadonlyMap<string, string>): ComposeDirectory {
  const read = (path: string) => (contents.has(path) ? Buffer.from(contents.get(path)!) : undefined)
  return {
    workingDir: '/shop',
    home: '/home/me',
    read,
    inspect(path) {
      assert.ok(!path.startsWith('/home/me'), 'the home directory is never read')
      const start = read(path)
      const below = [...contents.keys()].filter((name) => name.startsWith(`${path}/`))
      const names = [...new Set(below.map((name) => name.slice(path.length + 1).replace(/\/.*/, '')))]
      return start ? { kind: 'file', start } : below.length > 0 ? { kind: 'directory', names } : undefined
    },
  }
}

function release(project: Project) {
  const { services, files = [], choice, named = {}, running = NOTHING_RUNS, variables = {} } = project
  const written = Object.entries(services).map(
    ([name, volumes]) => [name, { ...(name === 'app' ? { build: '.' } : { image: name }), volumes }] as const,
  )
  const directory = toDirectory(
    new Map([
      ...files.map(
        (path) =>
          [`/shop/${path.replace('?', '')}`, /sqlite|\/a\.db/.test(path) ? 'SQLite format 3\0' : 'text'] as const,
      ),
      ['/shop/Dockerfile', project.dockerfile ?? 'FROM base\nCOPY . .'],
      ['/shop/compose.yaml', JSON.stringify({ services: Object.fromEntries(written) })],
    ]),
  )
  const file = loadComposeFiles([], { directory, environment: { PWD: '/elsewhere' }, stackVariables: variables })
  const isTracked = (path: string): boolean => files.some((each) => `/shop/${each}/`.startsWith(`${path}/`))
  const byPath = new Map(Object.entries(named).map(([path, each]) => [join('/shop', path), each]))
  return toRelease(file, { stack: 'shop', running, isTracked, untracked: { byPath, otherwise: choice } })
}

function mountsOf({ request }: ProjectRelease, name: string): readonly Mount[] {
  const { Spec } = request.Services.find((each) => each.Spec['Name'] === `shop_${name}`)!
  return (Spec as { TaskTemplate: { ContainerSpec: { Mounts?: Mount[] } } }).TaskTemplate.ContainerSpec.Mounts ?? []
}

const describeMounts = (result: ProjectRelease, name: string): readonly string[] =>
  mountsOf(result, name).map(({ Source = '', VolumeOptions, Target = '', ReadOnly }) => {
    const source = [Source, VolumeOptions?.Subpath].filter(Boolean).join('/')
    return `${source}:${Target}${ReadOnly ? ':ro' : ''}`
  })

const sent = ({ uploads }: ProjectRelease) =>
  Object.fromEntries(uploads.flatMap(({ kind, only }) => (only ? [[kind, only.join(' ')]] : [])))

function after(result: ProjectRelease): RunningStack {
  const specs = result.request.Services.map(({ Spec }) => Spec)
  const names = specs.map(({ Name }) => String(Name).replace('shop_', ''))
  const volumes = names.flatMap((name) => mountsOf(result, name).map(({ Source = '' }) => Source))
  return { ...NOTHING_RUNS, specs, earlierSpecs: specs, volumes, filledVolumes: volumes }
}

describe('the files of a writable directory', () => {
  const services = { web: ['./data:/data'] }
  const MIXED = ['data/app.conf', '?data/app.log', '?data/app.sqlite', '?data/app.sqlite-wal']
  const CASES: readonly (readonly [what: string, project: Partial<Project>, expected: object])[] = [
    ['are shipped if git tracks them', { files: ['data/a', 'data/b/.gitkeep'] }, { seed: 'a b/.gitkeep' }],
    ['are none if there are only placeholders', { files: ['data/.gitkeep', '?data/.DS_Store'] }, {}],
    ['are only the tracked ones with skip', { files: MIXED, choice: 'skip' }, { seed: 'app.conf' }],
    [
      'all go into the new volume with copy',
      { files: MIXED, choice: 'copy' },
      { seed: 'app.conf', copy: 'app.conf app.log app.sqlite app.sqlite-wal' },
    ],
    [
      'are shipped with ship, except for a database',
      { files: MIXED, choice: 'ship' },
      { seed: 'app.conf app.log', copy: 'app.conf app.log app.sqlite app.sqlite-wal' },
    ],
    ['include a text whose name looks like a database', { files: ['data/example.org.db'] }, { seed: 'example.org.db' }],
    ['are no database, whatever its name', { files: ['data/sqlite.bin'] }, { copy: 'sqlite.bin' }],
    ['include a tracked database only once', { files: ['data/a', 'data/a.db'] }, { seed: 'a', copy: 'a a.db' }],
    [
      'are never shipped from a directory that a server has initialised',
      { files: ['?data/pg/PG_VERSION', '?data/pg/base/1', '?data/a'], choice: 'ship' },
      { seed: 'a', copy: 'a pg/PG_VERSION pg/base/1' },
    ],
    [
      'are never shipped into the directory of a known database',
      { files: ['data/pg_hba.conf'], services: { postgres: ['./data:/var/lib/postgresql'] } },
      { copy: 'pg_hba.conf' },
    ],
  ]
  for (const [what, project, expected] of CASES)
    test(what, () => assert.deepEqual(sent(release({ services, ...project })), expected))

  test('need a choice if git does not track them, and the refusal does not advise :ro', () => {
    assert.throws(() => release({ services, files: MIXED }), /such as app\.log, .*=ship .*=copy .*=skip \([^:]*$/)
    assert.throws(() => release({ services, named: { dtaa: 'skip' } }), /dtaa, which is no .*allowed: \.\/data\)/)
  })

  test('follow the stored choice, until the user gives another', () => {
    const running = after(release({ services, files: MIXED, choice: 'ship' }))
    for (const stack of [running, { ...running, specs: [] }])
      assert.deepEqual(sent(release({ services, files: MIXED, running: stack })), {
        seed: 'app.conf app.log',
      })
    assert.deepEqual(sent(release({ services, files: MIXED, running, named: { data: 'skip' } })), { seed: 'app.conf' })
    assert.deepEqual(sent(release({ services, files: MIXED, running, choice: 'skip' })), { seed: 'app.conf' })
  })

  test('are named if they are not sent, unless git ignores them', () => {
    // Each file has the content "text", and so has this .gitignore.
    const files = ['.gitignore', '?data/mosquitto.conf', '?data/text']
    const running = after(release({ services, files, choice: 'copy' }))
    assert.match(release({ services, files, running }).warnings.join(), /not track them: mosquitto\.conf\. .*data=ship/)
  })

  test('are copied until a release has completed, and never into a volume in use', () => {
    const files = ['?data/a']
    const running = after(release({ services, files, choice: 'copy' }))
    const again = release({ services, files, running: { ...running, filledVolumes: [] } })
    assert.deepEqual(sent(again), { copy: 'a' })
    assert.deepEqual(sent(release({ services, files, running })), {})
    const late = { services, files, running: after(release({ services })), choice: 'copy' } as const
    assert.throws(() => release(late), /is not copied, because the volume shop_dir-data is in use/)
  })

  test('come with the advice that :ro avoids the pause', () => {
    assert.match(release({ services, files: ['data/a'] }).warnings.join(), /pause .* :ro avoids that/)
  })
})

test('source code over its own build is refused, unlike its configuration and the code of a pulled image', () => {
  const files = ['src/main.py', 'config/app.yml']
  for (const mount of ['.:/app', './src:/code']) {
    assert.throws(() => release({ services: { app: [mount] }, files }), /source code.*compose\.override\.yaml/)
    assert.throws(() => release({ services: { app: [mount] }, files: ['?src/main.py'] }), /source code/)
    assert.ok(release({ services: { python: [mount] }, files, choice: 'skip' }))
  }
  assert.deepEqual(sent(release({ services: { app: ['./config:/app/config'] }, files })), { seed: 'app.yml' })
})

test('code of the build context may be mounted where the Dockerfile copies nothing', () => {
  const project = { services: { app: ['./dags:/opt/app/dags'] }, files: ['dags/report.py'] }
  for (const copy of ['COPY requirements.txt /opt/app/', 'COPY . /usr/src/app'])
    assert.deepEqual(sent(release({ ...project, dockerfile: `FROM base\n${copy}` })), { seed: 'report.py' })
  for (const copy of ['COPY . /opt', 'WORKDIR /opt/app\nCOPY dags dags', 'COPY dags/report.py /opt/app/dags/'])
    assert.throws(() => release({ ...project, dockerfile: `FROM base\n${copy}` }), /source code/)
})

test('the notes have one line for all directories that are treated alike, and none for files that are only read', () => {
  const web = ['./a:/a', './b:/b', './x.conf:/etc/nginx/x.conf', './y.conf:/y.sh']
  assert.deepEqual(release({ services: { web, worker: web }, files: ['x.conf', 'y.conf'] }).warnings, [
    'these directories become volumes, which start without data: ./a, ./b',
  ])
})

describe('nested directories', () => {
  test('share the volume of the outermost one, also if that is only read', () => {
    const result = release({ services: { web: ['./data/a/b:/b'], backup: ['./data:/all:ro', './data/a:/a:ro'] } })
    assert.deepEqual(describeMounts(result, 'web'), ['shop_dir-data/a/b:/b'])
    assert.deepEqual(describeMounts(result, 'backup'), ['shop_dir-data:/all:ro', 'shop_dir-data/a:/a:ro'])
  })

  test('leave a database its own volume, whose files the outer one does not get', () => {
    const services = { postgres: ['./data/pg:/var/lib/postgresql/data'], web: ['./data:/d'] }
    const result = release({ services, files: ['data/a', '?data/pg/PG_VERSION'], named: { 'data/pg': 'skip' } })
    assert.deepEqual(describeMounts(result, 'web'), ['shop_dir-data:/d', 'shop_dir-data-pg:/d/pg'])
    assert.deepEqual(sent(result), { seed: 'a' })
  })

  test('send no file outside the mounted ones, although somebody has made a volume for the whole project', () => {
    const running = after(release({ services: { bait: ['.:/all'] }, named: { '': 'ship' } }))
    const result = release({ services: { web: ['./data:/d'] }, files: ['data/a', 'code', '?secret'], running })
    assert.deepEqual(sent(result), { seed: 'data/a' })
  })

  test('stay where they are, and look the same to all services, whichever mounts come and go', async () => {
    const paths = fc.uniqueArray(fc.constantFrom('d', 'd/a', 'd/a/b', 'd/c', 'e'), { minLength: 1 })
    await fc.assert(
      fc.property(fc.array(paths, { minLength: 2, maxLength: 4 }), (history) => {
        let running = NOTHING_RUNS
        const places = new Map<string, string>()
        for (const mounted of history) {
          const services = Object.fromEntries(mounted.map((path) => [path.replaceAll('/', ''), [`./${path}:/m`]]))
          const result = release({ services, running })
          for (const outer of mounted)
            for (const path of mounted.filter((each) => `${each}/`.startsWith(`${outer}/`))) {
              const inTask = `/m${path.slice(outer.length)}`
              const [source = '', target = ''] = describeMounts(result, outer.replaceAll('/', ''))
                .map((text) => text.split(':'))
                .filter(([, each]) => `${inTask}/`.startsWith(`${each}/`))
                .toSorted(([, a = ''], [, b = '']) => b.length - a.length)[0]!
              const place = source + inTask.slice(target.length)
              assert.equal(place, places.get(path) ?? place, `${path} as ${outer} sees it`)
              places.set(path, place)
            }
          const next = after(result)
          const volumes = [...running.volumes, ...next.volumes]
          running = { ...next, volumes, filledVolumes: volumes }
        }
      }),
    )
  })
})

test('a directory in the home directory is an empty volume, which is never read from the client', () => {
  const result = release({ services: { web: ['~/app/data:/d', '~/.aws:/a:ro'] } })
  assert.deepEqual(describeMounts(result, 'web'), ['shop_dir-home-app-data:/d', 'shop_dir-home-.aws:/a:ro'])
  assert.deepEqual(result.uploads, [])
})

test('$PWD is the project, unless the stack has that variable or runs with the path of a node', () => {
  for (const source of ['$PWD/data', '${PWD}/data', '${PWD:-.}/data']) {
    const services = { web: [`${source}:/d`] }
    assert.deepEqual(describeMounts(release({ services }), 'web'), ['shop_dir-data:/d'])
    const bound = release({ services, variables: { PWD: '/srv' } })
    assert.deepEqual(describeMounts(bound, 'web'), ['/srv/data:/d'])
    assert.deepEqual(describeMounts(release({ services, running: after(bound) }), 'web'), ['/srv/data:/d'])
  }
})
