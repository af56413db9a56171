/** Compose files as people write them. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { checkProject } from '../../../../src/shared/compose/check.ts'
import { splitCommand } from '../../../../src/shared/compose/commands.ts'
import { loadComposeFiles } from '../../../../src/shared/compose/load.ts'
import { longForm } from '../../../../src/shared/compose/long-form.ts'
import { toRelease } from '../../../../src/shared/compose/release.ts'
import { NOTHING_RUNS } from '../../../../src/shared/compose/running.ts'

/** By their paths from the project's directory. Those whose names start with `compose` are merged. */
type Files = Record<string, string | Buffer>

function load(files: Files) {
  const read = (path: string) => {
    const content = files[path.replace('/shop/', '').replace('/home/me/', '~/')]
    return content === undefined ? undefined : Buffer.from(content)
  }
  const named = Object.keys(files).filter((name) => name.startsWith('compose'))
  return loadComposeFiles(named, { directory: { workingDir: '/shop', home: '/home/me', read }, environment: {} })
}

const at = (value: unknown, path: string): unknown =>
  path.split('.').reduce<unknown>((inner, key) => (inner as Record<string, unknown> | undefined)?.[key], value)
const print = (files: Files, path = 'services.web'): unknown => at(longForm(load(files)), path)
const release = (files: Files) => toRelease(load(files), { stack: 'shop', running: NOTHING_RUNS }).request
const web = (keys: string): string => `services:\n  web: { ${keys} }\n`
const times = (count: number, line: (index: number) => string): string =>
  Array.from({ length: count }, (_, index) => `${line(index)}\n`).join('')

describe('a command is split as in Compose', () => {
  const CASES = {
    [String.raw`sh -c "printf 'a\nb\tc'"`]: ['sh', '-c', "printf 'a\nb\tc'"],
    [String.raw`a\nb 'c\nd' "\\ \" \q" e\ f`]: ['a\nb', String.raw`c\nd`, String.raw`\ " q`, 'e f'],
    [`a "" '' b"c"'d'`]: ['a', '', '', 'bcd'],
    'echo $(date +%s; id) `a "b"` # c': ['echo', '$(date +%s; id)', '`a "b"`', '#', 'c'],
    'a "b;c" 2>log': ['a', 'b;c'],
    'a b&&c "': ['a', 'b'],
  }
  for (const [text, words] of Object.entries(CASES))
    test(text, () => assert.deepEqual(splitCommand(text, 'command').words, words))

  test('the container gets these words', () => {
    const { Services } = release({ 'compose.yaml': web(String.raw`image: a, command: 'printf "a\nb"'`) })
    assert.deepEqual(at(Services, '0.Spec.TaskTemplate.ContainerSpec.Args'), ['printf', 'a\nb'])
  })

  test('an unclosed quote is reported with its service and line, but without the text', () => {
    const files = { 'compose.yaml': 'services:\n  web:\n    image: a\n    command: sh -c "hush\n' }
    const message = /^compose.yaml:4: services.web.command has a quote that is not closed; (?!.*hush)/
    assert.throws(() => release(files), { message })
    assert.throws(() => print(files), { message })
  })
})

describe('!reset removes an entry of a short form', () => {
  const CASES = [
    ['networks', '[front, debug]', 'debug', { front: null }],
    ['depends_on', '[db]', 'db', {}],
    ['environment', '[A=1, B=2]', 'B', { A: '1' }],
    ['labels', '[a.b=1, c=2]', 'a.b', { c: '2' }],
    ['extra_hosts', '["a:10.0.0.1", "b:10.0.0.2"]', 'b', ['a:10.0.0.1']],
    ['build', './app', 'context', {}],
  ] as const
  for (const [key, short, name, expected] of CASES) {
    const base = web(`${key}: ${short}`)
    const reset = `${key}: { ${name}: !reset null }`
    const WAYS = {
      'a second file': { 'compose.yaml': base, 'compose.prod.yaml': web(reset) },
      'a second document': { 'compose.yaml': `${base}---\n${web(reset)}` },
      include: { 'compose.yaml': `include: [base.yaml]\n${web(reset)}`, 'base.yaml': base },
      extends: { 'compose.yaml': web(`extends: { file: base.yaml, service: web }, ${reset}`), 'base.yaml': base },
    }
    for (const [way, files] of Object.entries(WAYS))
      test(`${key}, with ${way}`, () => assert.deepEqual(print(files, `services.web.${key}`), expected))
  }
})

describe('files are merged as in Compose', () => {
  const base = web('image: a')
  const CASES: Record<string, [files: Files, expected: unknown, path?: string]> = {
    'a service may be empty in a later file': [
      { 'compose.yaml': base, 'compose.prod.yaml': 'services:\n  web:\n    # user: me\n' },
      { image: 'a' },
    ],
    'a later file may have only comments': [{ 'compose.yaml': base, 'compose.prod.yaml': '# none\n' }, { image: 'a' }],
    'empty documents are skipped': [{ 'compose.yaml': `---\n${base}---\n# end\n` }, { image: 'a' }],
    'a file changes a service that it includes': [
      { 'compose.yaml': `include: [base.yaml]\n${web('user: me')}`, 'base.yaml': base },
      { image: 'a', user: 'me' },
    ],
    'a service extends an included one': [
      { 'compose.yaml': 'include: [base.yaml]\nservices: { job: { extends: web } }', 'base.yaml': base },
      { image: 'a' },
      'services.job',
    ],
    'a file that is included twice counts once': [
      { 'compose.yaml': 'include: [a, b]', a: 'include: [b]', b: web('pre_start: [{ user: me }]') },
      { pre_start: [{ user: 'me' }] },
    ],
    'only the extended service of another file is checked': [
      { 'compose.yaml': web('extends: { file: a, service: web }'), a: `${base}  other: { nosuch: 1 }\nnotes: 1` },
      { image: 'a' },
    ],
    'an extended service has no value with !reset': [
      { 'compose.yaml': `${web('extends: base')}  base: { image: a, user: !reset me }` },
      { image: 'a' },
    ],
    'options for the default log driver apply to the chosen one': [
      { 'compose.yaml': web('logging: { options: { a: b } }'), 'compose.2': web('logging: { driver: local }') },
      { logging: { driver: 'local', options: { a: 'b' } } },
    ],
    'a host has several addresses': [
      { 'compose.yaml': web('extra_hosts: ["a=10.0.0.1,[::1]"]'), 'compose.2': web('extra_hosts: ["a:10.0.0.1"]') },
      { extra_hosts: ['a:10.0.0.1', 'a:::1'] },
    ],
    'an env file becomes optional': [
      { 'compose.yaml': web('env_file: a'), 'compose.2': web('env_file: [{ path: a, required: false }]') },
      {},
      'services.web.environment',
    ],
    'another subnet replaces the earlier one': [
      {
        'compose.yaml': 'networks: { a: { ipam: { config: [{ subnet: 10.1.0.0/24 }] } } }',
        'compose.prod.yaml': 'networks: { a: { ipam: { config: [{ subnet: 10.2.0.0/24 }] } } }',
      },
      [{ subnet: '10.2.0.0/24' }],
      'networks.a.ipam.config',
    ],
  }
  for (const [title, [files, expected, path]] of Object.entries(CASES))
    test(title, () => assert.deepEqual(print(files, path), expected))

  test('disable turns an inherited health check off', () => {
    const worker = '  worker: { extends: web, healthcheck: { disable: true } }'
    const { Services } = release({ 'compose.yaml': web('image: a, healthcheck: { test: [CMD, ok] }') + worker })
    const tests = Services.map((service) => at(service, 'Spec.TaskTemplate.ContainerSpec.Healthcheck.Test'))
    assert.deepEqual(tests, [['CMD', 'ok'], ['NONE']])
  })

  test('a port of a range is published once', () => {
    const files = { 'compose.yaml': web('image: a, ports: [80-81:80-81]'), 'compose.2': web('ports: ["81:81"]') }
    const ports = at(release(files), 'Services.0.Spec.EndpointSpec.Ports') as { PublishedPort: number }[]
    assert.deepEqual(
      ports.map(({ PublishedPort }) => PublishedPort),
      [80, 81],
    )
  })

  test('a release records a file with two documents once', () => {
    const { Sources, Services } = release({ 'compose.yaml': `${base}---\n${web('user: me')}` })
    assert.equal(Sources?.length, 1)
    assert.equal(at(Services, '0.Spec.TaskTemplate.ContainerSpec.User'), 'me')
  })
})

test('each path of a file may start with ~', () => {
  const { Services, Configs } = release({
    'compose.yaml': `include: [~/more.yaml]\n${web('extends: { file: ~/base.yaml, service: web }')}`,
    '~/more.yaml': 'configs: { page: { file: ~/page } }',
    '~/base.yaml': web('image: a, env_file: [{ path: ~/env, required: false }], label_file: ~/labels, configs: [page]'),
    '~/env': 'A=1',
    '~/labels': 'b=2',
    '~/page': 'hello',
  })
  const container = at(Services, '0.Spec.TaskTemplate.ContainerSpec')
  assert.deepEqual([at(container, 'Env'), at(container, 'Labels.b')], [['A=1'], '2'])
  assert.equal(Configs?.[0]?.Data, btoa('hello'))
})

describe('a path with backslashes', () => {
  const PROBLEM = { message: /^compose.yaml:2: .* a backslash separates directories only on Windows/ }

  test('does not skip an optional env file', () => {
    const files = { 'compose.yaml': web(String.raw`image: a, env_file: [{ path: .\conf\web.env, required: false }]`) }
    assert.throws(() => release({ ...files, 'conf/web.env': 'A=1' }), PROBLEM)
    assert.doesNotThrow(() => release(files))
    assert.doesNotThrow(() => release({ ...files, 'conf/web.env': 'A=1', '.\\conf\\web.env': 'A=1' }))
  })

  test('does not turn a directory into an empty volume', () => {
    const file = load({ 'compose.yaml': web(String.raw`image: a, volumes: ['.\html:/html']`) })
    const checkWith = (existing: string) => {
      const inspect = (path: string) => (path === existing ? ({ kind: 'directory', names: [] } as const) : undefined)
      checkProject({ ...file, directory: { ...file.directory, inspect } }, 'shop')
    }
    assert.throws(() => checkWith('/shop/html'), PROBLEM)
    assert.doesNotThrow(() => checkWith('/shop/.\\html'))
  })
})

test('the long form keeps an empty command', () => {
  assert.deepEqual(print({ 'compose.yaml': web('image: a, command: ""') }, 'services.web.command'), [])
})

test('the long form has the labels of label_file, below those of the service', () => {
  const steps = 'pre_start: [{ command: a, label_file: step }]'
  const files = {
    'compose.yaml': web(`image: a, label_file: labels, labels: [b=own], ${steps}`),
    labels: 'a=file\nb=file',
    step: 'a=step',
  }
  assert.deepEqual(print(files, 'services.web.labels'), { a: 'file', b: 'own' })
  assert.deepEqual(print(files, 'services.web.pre_start.0.labels'), { a: 'step', b: 'own' })
})

test('a tag in an extension is ignored, and !override may have none', () => {
  const text = 'x-role: !Ref web\nservices:\n  web:\n    user: me\n    hostname: !override\n'
  assert.equal(print({ 'compose.yaml': text }, 'services.web.user'), 'me')
})

describe('an error names the line and its cause', () => {
  const service = (lines: string): string => `services:\n  web:\n    image: a\n${lines}`
  const CASES: Record<string, [text: string | Buffer, message: RegExp]> = {
    'a list that continues too far left': [
      service('    command: [a,\n    b]\n'),
      /:5: a bracket before this line is not closed; .* indent this line/,
    ],
    'a closing quote too far left': [
      service('    command: "a\n      b\n    "\n'),
      /:6: a quote before this line is not closed; .* indent this line/,
    ],
    'a merged list': [`x-a: &a [A=1]\n${service('    environment:\n      <<: *a\n')}`, /:6: << merges only maps/],
    'a no-break space': [service('    user:\u00A0me\n    init: true\n'), /:4: this line has a no-break space/],
    'a key after no-break spaces': [service('    environment:\n      \u00A0A: b\n'), /:5: .* no-break space/],
    'a key that is indented too far': [service('\n     init: true\n'), /:5: this line continues the value of line 3/],
    'a colon in a value': [service('    command: echo a: b\n'), /:4: a value that contains ": " needs quotes/],
    'no space after a colon': [service('    user:me\n    init: true\n'), /:4: a key needs a colon and a space/],
    'a tab': [service('\tinit: true\n'), /:4: this line is indented with a tab/],
    'a star': [service('    environment:\n      HOSTS: *\n'), /:5: a value that starts with \* needs quotes/],
    'an at sign': [service('    user: @me\n'), /:4: a value that starts with this character needs quotes/],
    'a password like a tag': [service('    environment:\n      A: !hush\n'), /:5: .* ! needs quotes(?!.*hush)/],
    'a misspelt tag': [service('    ports: !overide [80]\n'), /:4: .* unless it is !reset or !override/],
    'a password like a tag with a value': [service('    user: !hush hush\n'), /:4: .* ! needs quotes(?!.*hush)/],
    'a backslash in double quotes': [service('    user: "a\\Uhush"\n'), /:4: a backslash .* single quotes(?!.*hush)/],
    'a variable in brackets': [service('    ports: [${PORT}:80]\n'), /:4: in brackets, a value with .* needs quotes/],
    'a merge conflict': [service('<<<<<<< HEAD\n    user: a\n=======\n>>>>>>> b\n'), /:4: a merge conflict of git/],
    'a repeated key': [service('    image: b\n'), /:4: the key image is already defined at line 3/],
    'a template without quotes': [service('    hostname: {{.Node.ID}}\n'), /:4: a key must be a text; put quotes/],
    'a wrong key in the second document': [service(`---\n${web('nosuch: 1')}`), /:6: services.web Additional/],
    'a value in Windows-1252': [Buffer.from(service('    # für\n    user: jörg\n'), 'latin1'), /:5: .* not UTF-8/],
    'a drive of Windows': [service('    volumes:\n      - C:\\shop\\data:/data\n'), /:5: .* C: is a drive of Windows/],
    'a drive with slashes': [service('    volumes: [d:/shop:/data]\n'), /:4: .* d: is a drive of Windows/],
    'a service without keys': ['services:\n  web:\n', /:2: services.web needs image or build/],
  }
  for (const [title, [text, message]] of Object.entries(CASES))
    test(title, () => assert.throws(() => release({ 'compose.yaml': text }), { message }))
})

test('an escape may stand for any character', () => {
  assert.deepEqual(print({ 'compose.yaml': web(String.raw`user: "\0\uFFFD"`) }), { user: '\0\uFFFD' })
})

test('a volume may have a name of one letter', () => {
  const volumes = print({ 'compose.yaml': web('volumes: [c:/data:ro]') }, 'services.web.volumes')
  assert.deepEqual(volumes, [{ type: 'volume', source: 'c', target: '/data', read_only: true }])
})

describe('the check without a cluster', () => {
  const check = (text: string) => checkProject(load({ 'compose.yaml': text }), 'shop')
  const REFUSED = {
    'volumes: [uploads:/data]': /undefined volume "uploads"/,
    'depends_on: [database]': /undefined service "database"/,
    'volumes_from: [db]': /tasks can be on different nodes/,
  }
  for (const [keys, message] of Object.entries(REFUSED))
    test(`refuses ${keys}`, () => assert.throws(() => check(web(`image: a, ${keys}`)), { message }))

  test('accepts secrets that only the cluster has', () => {
    const secrets = 'secrets: { a: { file: nosuch }, b: { environment: UNSET } }'
    assert.doesNotThrow(() => check(web('image: a, secrets: [a, b]') + secrets))
  })
})

describe('limits', () => {
  const TOO_LARGE = /make the project larger than 32 MiB/
  const doubling = (first: string, next: (earlier: string) => string): string =>
    `x-0: &0 ${first}\n${times(40, (index) => `x-${index + 1}: &${index + 1} ${next(`*${index}`)}`)}`
  const services = (count: number, keys: string): string =>
    `services:\n${times(count, (index) => `  s${index}: { ${keys} }`)}`
  const large = 'a'.repeat(1 << 20)
  const CASES: Record<string, [files: Files, message: RegExp]> = {
    'aliases that double': [{ 'compose.yaml': doubling(large, (alias) => `[${alias}, ${alias}]`) }, TOO_LARGE],
    'variables that double': [{ 'compose.yaml': '', '.env': `A=a\n${times(40, () => 'A=$A$A')}` }, TOO_LARGE],
    'many uses of a large variable': [
      { 'compose.yaml': web(`user: ${'$A'.repeat(1_000)}`), '.env': `A=${large}` },
      TOO_LARGE,
    ],
    'many uses of a large env file': [{ 'compose.yaml': services(99, 'env_file: a'), a: `A=${large}` }, TOO_LARGE],
    'many heirs of a large service': [
      { 'compose.yaml': `${services(99, 'extends: base')}  base: { user: ${large} }` },
      TOO_LARGE,
    ],
    'too many services': [{ 'compose.yaml': services(1_001, 'image: a') }, /at most 1000 services/],
    'too many ports': [{ 'compose.yaml': services(9, 'ports: [1-65535]') }, /more than 250000 ports/],
    'too many files': [{ 'compose.yaml': `include:\n${times(1_000, () => '- a')}`, a: '' }, /more than 1000 Compose/],
    'deeply nested values': [{ 'compose.yaml': `x-a: ${'['.repeat(300)}${']'.repeat(300)}` }, /nested more than 100/],
  }
  for (const [title, [files, message]] of Object.entries(CASES))
    test(`${title} are refused`, () => assert.throws(() => print(files), { code: 'compose-file', message }))

  test('merge keys that double cost nothing', () => {
    const anchors = doubling('{ user: me }', (alias) => `{ <<: [${alias}, ${alias}] }`)
    assert.deepEqual(print({ 'compose.yaml': anchors + web('<<: *40') }), { user: 'me' })
  })

  test('a file that 1,000 services extend is parsed once', () => {
    const { origins } = load({ 'compose.yaml': services(1_000, 'extends: { file: a, service: web }'), a: web('') })
    assert.equal(new Set(origins.map(({ document }) => document)).size, 2)
  })
})
