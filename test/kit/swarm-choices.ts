/** The values from which test/e2e/same-as-swarm.test.ts generates its requests: usual ones, odd ones and wrong ones. */
import * as fc from 'fast-check'

const NAMES = ['a', 'A_b', 'a.b', 'a b', '_x', '-x', 'x-', 'x_', 'é', 'a/b', 'host', 'x'.repeat(63), 'x'.repeat(65)]
const LABELS = [{}, { a: '' }, { 'a b': '{{.Task.Slot}}' }]
const SECOND_NS = 1e9

export const TEMPLATES: readonly string[] = [
  '{{.Service.Name}}-{{.Task.Slot}}',
  '{{"{{ .Name }}"}}',
  '{{if eq .Task.Slot "1"}}first{{else}}other{{end}}',
  '{{printf "%s-%03s" .Service.Name .Task.Slot}}',
  '{{join "," .Service.Name .Task.Slot}}',
  '{{index .Service.Labels "tier"}}',
  '{{range $k, $v := .Service.Labels}}{{$k}}={{$v}}{{end}}',
  '{{- len .Task.ID -}} ',
  '{{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}',
]

const words = (text: string): fc.Arbitrary<string> => fc.constantFrom(...text.split(' '))
const VALUE = fc.oneof(
  fc.constantFrom('.Service.Name', '.Task.Slot', '$.Task.Slot', '(index .Service.Labels "tier")'),
  words('"" "1" "web" "<é&>" `a\\n` 0 1 -2 0x10 true'),
)
const FORMAT = words('"%s" "%d" "%v" "%5s|" "%-5s|" "%03d" "%x" "%.2s" "%t" "%%%s" "%s-%s"')
const FUNCTION = words('and or not eq ne lt ge len index slice print join html js urlquery')
const { call: CALL } = fc.letrec<Record<'call' | 'operand', string>>((tie) => ({
  operand: fc.oneof(
    { maxDepth: 2 },
    VALUE,
    VALUE,
    tie('call').map((call) => `(${call})`),
  ),
  call: fc
    .tuple(
      fc.oneof(
        FUNCTION,
        FUNCTION,
        FORMAT.map((format) => `printf ${format}`),
      ),
      fc.array(tie('operand'), { minLength: 1, maxLength: 2 }),
    )
    .map(([name, operands]) => [name, ...operands].join(' ')),
}))
/** Templates of any kind, many of them wrong. */
export const ANY_TEMPLATE = fc
  .tuple(
    CALL,
    fc.constantFrom(
      '{{@}}',
      '{{@}}',
      'a {{- @ -}} b',
      '{{if @}}y{{else}}n{{end}}',
      '{{with $v := @}}{{$v}}{{.}}{{end}}',
      '{{@ | print | printf "%q"}}',
    ),
  )
  .map(([call, frame]) => frame.replace('@', () => call))

const WRONG_TEMPLATES = ['{{.Nothing}}', '{{', '{{upper "a"}}', '{{end}}']
const MISSING_LABEL = '{{.Service.Labels.missing}}'

type Choices = Readonly<Record<string, readonly unknown[]>>

const under = (path: string, choices: Choices): Choices =>
  Object.fromEntries(Object.entries(choices).map(([field, values]) => [`${path}.${field}`, values]))

const CONTAINER = 'TaskTemplate.ContainerSpec'
const UPDATES = [{ Parallelism: 0 }, { Order: 'start-first', Delay: SECOND_NS }, { Order: 'x' }, { FailureAction: 'x' }]

/** By the kind of object, and then by the path of the field. */
export const CREATIONS = {
  services: {
    Name: NAMES,
    Labels: LABELS,
    Mode: [{ Replicated: { Replicas: 0 }, Global: {} }, { Replicated: { Replicas: -1 } }],
    UpdateConfig: [...UPDATES, { FailureAction: 'rollback' }, { MaxFailureRatio: 2 }, { Delay: -1 }, { Monitor: -1 }],
    RollbackConfig: [...UPDATES, { FailureAction: 'continue', MaxFailureRatio: 0.5 }],
    EndpointSpec: [
      { Mode: 'dnsrr' },
      { Mode: 'x' },
      { Mode: 'dnsrr', Ports: [{ TargetPort: 80, PublishedPort: 81 }] },
      { Ports: [{ TargetPort: 80, PublishMode: 'host' }] },
      { Ports: [{ TargetPort: 80, PublishedPort: 82, Protocol: 'udp', Name: 'a' }] },
      { Ports: [80, 81].map((TargetPort) => ({ TargetPort, PublishedPort: 83 })) },
    ],
    ...under('TaskTemplate', {
      Resources: [
        {},
        { Limits: { NanoCPUs: 1 } },
        { Limits: { MemoryBytes: 1 } },
        { Limits: { Pids: 9 } },
        { Reservations: { MemoryBytes: 2 ** 23 } },
      ],
      RestartPolicy: [{}, { Condition: 'none' }, { Condition: 'x' }, { Delay: -1 }, { Window: 1, MaxAttempts: 0 }],
      Placement: [
        {},
        { Constraints: ['a'] },
        { Constraints: ['node.role != worker'] },
        { MaxReplicas: 1 },
        { Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.a' } }] },
      ],
      LogDriver: [{ Name: 'json-file', Options: { 'max-size': '1m' } }, { Name: 'none' }],
      Networks: [[], [{ Target: 'nothing' }], [{ Target: 'bridge' }], [{ Target: 'ingress' }]],
      ForceUpdate: [1],
      Runtime: ['container', 'x'],
    }),
    ...under(CONTAINER, {
      Image: ['', 'UPPER', 'a:b:c'],
      Env: [['A'], ['A=', 'A=1'], ...[...TEMPLATES, ...WRONG_TEMPLATES, MISSING_LABEL].map((text) => [`A=${text}`])],
      Hostname: ['a', '{{.Task.Slot}}', ...WRONG_TEMPLATES],
      Labels: LABELS,
      Command: [[], ['']],
      User: ['1:2'],
      Groups: [['7']],
      Init: [true, false],
      StopSignal: ['SIGINT', '9'],
      StopGracePeriod: [0, SECOND_NS],
      Healthcheck: [
        { Test: ['NONE'] },
        { Interval: 1 },
        { Retries: -1 },
        { Test: ['CMD', 'true'], Timeout: SECOND_NS },
      ],
      Hosts: [['192.0.2.1 a b']],
      DNSConfig: [{}, { Nameservers: ['192.0.2.1'], Options: ['ndots:2'] }],
      Sysctls: [{ 'net.core.somaxconn': '99' }],
      CapabilityAdd: [['CAP_NET_ADMIN'], ['net_raw']],
      Ulimits: [[{ Name: 'nofile', Soft: 99, Hard: 999 }]],
      Secrets: [[{ SecretID: 'nothing', SecretName: 'nothing', File: { Name: 'a', UID: '0', GID: '0', Mode: 256 } }]],
      Mounts: [
        [{ Type: 'volume', Source: 'v{{.Task.Slot}}', Target: '/a' }],
        [{ Type: 'volume', Source: '{{.Nothing}}', Target: '/a' }],
        [{ Type: 'volume', Source: 'v', Target: '/{{.Nothing}}' }],
        [{ Type: 'volume', Source: 'v', Target: '/a', VolumeOptions: { Labels: { a: '{{.Nothing}}' } } }],
        [{ Type: 'volume', Source: 'v', Target: '/a', VolumeOptions: { DriverConfig: { Options: { o: '{{' } } } }],
        [{ Type: 'tmpfs', Target: '/a', TmpfsOptions: { SizeBytes: 4_096, Mode: 0o700 } }],
        [{ Type: 'bind', Source: '/tmp', Target: '/a', ReadOnly: true, BindOptions: { Propagation: 'rslave' } }],
        [{ Type: 'x', Target: '/a' }],
        ['a', 'b'].map((Source) => ({ Type: 'volume', Source, Target: '/a' })),
      ],
    }),
  },
  networks: {
    Name: NAMES,
    Labels: LABELS,
    Attachable: [true],
    Internal: [true],
    IPAM: [
      {},
      { Options: {} },
      { Config: [{ Subnet: '10.99.0.0/24' }] },
      { Config: [{ Subnet: 'x' }] },
      { Config: [{ Subnet: '10.99.0.0/24', Gateway: '10.98.0.1' }] },
    ],
  },
  bridges: {
    Name: NAMES,
    Labels: LABELS,
    Internal: [true],
    IPAM: [{}, { Config: [{ Subnet: '10.99.0.0/24', Gateway: '10.99.0.1' }] }],
  },
  secrets: {
    Name: NAMES,
    Labels: LABELS,
    Data: ['', 'x', btoa('x'.repeat(600_000))],
    Templating: [{ Name: 'golang' }],
  },
  configs: { Name: NAMES, Labels: LABELS, Data: ['', 'x'], Templating: [{ Name: 'golang' }] },
  volumes: { Name: NAMES, Labels: LABELS, Driver: ['local'], DriverOpts: [{}, { nothing: '1' }] },
} as const satisfies Readonly<Record<string, Choices>>

/** Changes of a running service. Its task starts with each of them. */
export const CHANGES: Choices = {
  Labels: [{ tier: 'back' }, { tier: 'web', other: '' }],
  'UpdateConfig.Parallelism': [2],
  ...under('TaskTemplate', {
    ForceUpdate: [1],
    Placement: [{}, { Constraints: ['node.role==manager'] }, { MaxReplicas: 2 }],
    RestartPolicy: [{ Condition: 'on-failure' }],
    Resources: [{}, { Reservations: { MemoryBytes: 2 ** 23 } }],
  }),
  ...under(CONTAINER, {
    Env: [[], ['A'], ['A=1', 'B=2'], ['B=2', 'A=1'], ['A=1', 'A=2'], ['HOME=/a', 'PATH=/bin']],
    Labels: [{}, { a: 'b' }],
    Hostname: ['a', '{{.Service.Name}}-{{.Task.Slot}}'],
    User: ['1000', '1000:7'],
    Groups: [['8', '9']],
    Dir: ['/tmp', '/new'],
    ReadOnly: [true],
    TTY: [true],
    CapabilityDrop: [['CAP_CHOWN'], ['ALL']],
    Ulimits: [[{ Name: 'core', Soft: 0, Hard: 0 }]],
    Hosts: [['192.0.2.1 a b']],
  }),
}
