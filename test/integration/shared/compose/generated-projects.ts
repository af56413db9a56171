/** Generates Compose projects: two files that are merged, a file that they extend, and env files. */
import * as fc from 'fast-check'

type Text = fc.Arbitrary<string>

const pick = (...texts: readonly string[]): Text => fc.constantFrom(...texts)
const joined = (part: Text, separator: string, minLength = 1): Text =>
  fc.array(part, { minLength, maxLength: 4 }).map((parts) => parts.join(separator))
const all = (...parts: readonly (Text | string)[]): Text =>
  fc.tuple(...parts.map((part) => (typeof part === 'string' ? fc.constant(part) : part))).map((texts) => texts.join(''))
const quoted = (text: Text): Text => text.map((each) => JSON.stringify(each))
const list = (item: Text): Text =>
  fc.uniqueArray(item, { minLength: 1, maxLength: 3 }).map((items) => `[${items.join(', ')}]`)
const map = (key: Text, value: Text): Text =>
  fc.dictionary(key, value, { minKeys: 1, maxKeys: 3 }).map((entries) => `{ ${formatEntries(entries).join(', ')} }`)
const some = (keys: Readonly<Record<string, Text>>): Text =>
  fc.record(keys, { requiredKeys: [] }).map((entries) => `{ ${formatEntries(entries).join(', ')} }`)
const formatEntries = (entries: object): readonly string[] =>
  Object.entries(entries).map(([key, value]) => `${key}: ${String(value)}`)

export const SHELL = { SET: 'shell', EMPTY: '', BOTH: 'from the shell', DOLLAR: 'a$SET' }

const name = pick('SET', 'EMPTY', 'UNSET', 'BOTH', 'DOT', 'DOLLAR')
const word = fc.oneof(pick('', 'a', 'a b', '$$', '{"a":1}', 'x:-y', '$SET'), all('${', name, ':-deep}'))
const variable = fc.oneof(
  all('$', name, pick('.', '/')),
  all('${', name, '}'),
  all('${', name, pick(':-', '-', ':+', '+'), word, '}'),
)
const text = joined(fc.oneof(variable, pick('a', ' ', '$$', '$ ', '$5', '=', '#', 'é', '\\', "'", '$$SET')), '')
const integer = fc.oneof(
  fc.bigInt({ min: -(2n ** 63n), max: 2n ** 64n - 1n }).map(String),
  pick('0', '010', '089', '0x1F', '0o17', '0b11', '1_000', '+5', '987654321098765432'),
)
/** Some ids of commits look like numbers with an exponent. Those that fit into a number are a documented difference. */
const hugeNumber = all(
  pick('', '-'),
  fc.integer({ min: 1, max: 9_999 }).map(String),
  pick('e', 'E', '.5e+'),
  fc.integer({ min: 309, max: 9_999 }).map(String),
)
const scalar = fc.oneof(
  hugeNumber,
  quoted(text),
  integer,
  pick('1.10', '1e3', 'true', 'False', 'yes', 'off', '22:22', '1.2.3', '""'),
)
const key = pick('A', 'B', 'SET', 'UNSET', 'DOT', 'a.b')
const pairs = fc.oneof(map(key, scalar), list(quoted(all(key, '=', text))))
const shellWord = pick(
  'a',
  '-b=c',
  '"d e"',
  "'f \"g'",
  'h\\ i',
  '""',
  '"j;k"',
  "'l|m'",
  '&&',
  ';',
  '| n',
  '2>&1',
  '>o',
  '$$P',
  '${SET}',
)
const command = fc.oneof(quoted(all('run ', joined(shellWord, ' '))), list(quoted(text)))
const duration = pick('1s', '1m30s', '1.5h', '500ms', '"${UNSET:-2s}"')
const size = pick('64m', '1g', '1.5G', '512kb', '"70000000"', '100MB')
const flag = pick('true', 'false', '"true"', '"${UNSET:-false}"')
const target = pick('/a', '/b', '/c/d')
const port = fc.oneof(
  quoted(all(pick('', '8080:', '8081:', '127.0.0.1:8080:', '127.0.0.1::'), pick('80', '81'), pick('', '/tcp', '/udp'))),
  pick('82', '"9000-9001:90-91"', '{ target: 80, published: 8080 }', '{ target: 83, published: "8083", mode: host }'),
)
const volume = fc.oneof(
  quoted(all(pick('data', 'test', '/srv'), ':', target, pick('', ':ro', ':rw'))),
  all('{ type: volume, source: data, target: ', target, ', read_only: ', flag, ' }'),
  all('{ type: tmpfs, target: ', target, ', tmpfs: { size: ', size, ' } }'),
  target,
)
const network = pick('default', 'back', 'test')
const resources = some({ cpus: pick('"0.5"', '"2"'), memory: size })

/** An optional setting is often written as a variable with an empty default. */
const optional = (...texts: readonly string[]): Text => pick(...texts, '"${UNSET:-}"')

const KEYS: Readonly<Record<string, Text>> = {
  command,
  entrypoint: command,
  environment: fc.oneof(pairs, list(key), map(key, pick('null'))),
  env_file: fc.oneof(pick('a.env'), list(pick('a.env', 'b.env', '{ path: no.env, required: false }'))),
  labels: pairs,
  ports: list(port),
  volumes: list(volume),
  networks: fc.oneof(
    list(network),
    map(network, fc.oneof(pick('null'), all('{ aliases: ', list(pick('x', 'y')), ' }'))),
  ),
  depends_on: fc.oneof(list(pick('db', 'test')), map(pick('db', 'test'), pick('{ condition: service_healthy }'))),
  links: list(pick('db', 'test', '"db:store"')),
  healthcheck: some({ test: pick('"a || b"', '[CMD, a]'), interval: duration, retries: pick('3', '"4"') }),
  secrets: list(pick('key', '{ source: key, target: other, mode: 0440 }', '{ source: key, uid: "5" }')),
  configs: list(pick('page', '{ source: page, target: /etc/page }')),
  deploy: some({
    replicas: pick('2', '"${UNSET:-3}"'),
    labels: pairs,
    resources: some({ limits: resources }),
    update_config: some({ parallelism: pick('2'), delay: duration, order: pick('start-first') }),
    placement: all('{ constraints: ', list(pick('node.role==manager', 'node.labels.a==b')), ' }'),
  }),
  build: fc.oneof(
    pick('.', './base'),
    some({ context: pick('.', 'base'), args: pairs, target: optional('one', 'two') }),
  ),
  logging: some({ driver: pick('local', 'json-file'), options: map(pick('max-file', 'labels'), pick('"3"', 'a')) }),
  extra_hosts: fc.oneof(list(pick('"a:10.0.0.1"', '"b=10.0.0.2"')), map(pick('c', 'd'), pick('10.0.0.3', '"::1"'))),
  ulimits: map(pick('nofile', 'nproc'), pick('100', '{ soft: 1, hard: 2 }')),
  sysctls: pick('{ net.core.somaxconn: 5 }', '[net.ipv4.tcp_syncookies=0]'),
  cap_add: list(pick('NET_ADMIN', 'SYS_TIME')),
  dns: fc.oneof(pick('10.0.0.1'), list(pick('10.0.0.1', '10.0.0.2'))),
  tmpfs: fc.oneof(pick('/run'), list(pick('/run', '"/tmp:size=1m"'))),
  restart: optional('always', '"no"', 'on-failure', '"on-failure:3"'),
  user: optional('me', '"1:2"'),
  platform: optional('linux/amd64'),
  hostname: optional('box'),
  stop_signal: optional('SIGINT'),
  pid: optional('host'),
  ipc: optional('host'),
  runtime: optional('runc'),
  network_mode: optional(),
  read_only: flag,
  init: flag,
  shm_size: size,
  stop_grace_period: duration,
}

const keysOf = (tag: Text): fc.Arbitrary<readonly string[]> =>
  fc
    .subarray(Object.entries(KEYS), { maxLength: 12 })
    .chain((entries) => fc.tuple(...entries.map(([each, value]) => all(`${each}: `, tag, value))))

const envValue = fc.oneof(
  pick(
    '',
    'plain',
    'a b',
    'a # comment',
    'a#b',
    '$SET',
    '${UNSET:-x}',
    '$2y$10',
    '"a\\nb"',
    '"a \\" b"',
    '"\\$SET"',
    '"1\n2"',
  ),
  pick("'$SET'", "'a\\nb'", "'a # b' # c", '"${A}-x"', '  spaces  ', 'a=b'),
)
const envFile = (names: Text): Text =>
  all(joined(all(pick('', 'export ', '# note\n'), names, '=', envValue), '\n'), '\n')

const RESOURCES = `networks: { back: { internal: true }, test: }
volumes: { data: , test: { name: fixed } }
secrets: { key: { file: ./Dockerfile } }
configs: { page: { file: base/Dockerfile } }
`

const formatService = (lines: readonly string[]): string =>
  `services:\n  web:\n${lines.map((line) => `    ${line}\n`).join('')}`

/** The files of a project by their paths. Its Compose files are `compose.yaml` and `more.yaml`. */
export const PROJECT: fc.Arbitrary<Readonly<Record<string, string>>> = fc
  .record({
    base: keysOf(pick('')),
    main: keysOf(pick('')),
    more: keysOf(pick('', '', '', '', '!override ', '!reset ')),
    parent: fc.subarray(['extends: { file: base/base.yaml, service: web }']),
    dot: envFile(pick('DOT', 'BOTH')),
    a: envFile(pick('A', 'C')),
    b: envFile(pick('A', 'B')),
  })
  .map(({ base, main, more, parent, dot, a, b }) => ({
    'compose.yaml': `${formatService(['image: web', ...parent, ...main])}  db: { image: db, secrets: [key], configs: [page] }
  test: { image: test, user: me }\n${RESOURCES}`,
    'more.yaml': `${formatService(['working_dir: /', ...more])}  test: { tty: true }\n`,
    'base/base.yaml': formatService([
      'image: base',
      ...base.map((line) => line.replaceAll(/(?<=context: )base|\.\/base/g, '..')),
    ]),
    '.env': dot,
    'a.env': a,
    'b.env': b,
    'base/a.env': b,
    'base/b.env': a,
    Dockerfile: 'FROM top',
    'base/Dockerfile': 'FROM base',
  }))
