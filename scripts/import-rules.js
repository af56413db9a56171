/**
 * Which directory of src is core or feature, which may import which, and the rule of ESLint that checks it.
 * ARCHITECTURE.md explains the order.
 */
import { existsSync, readdirSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'

const SRC = join(import.meta.dirname, '../src')

// Each file of src belongs to the core, to a feature, or to the code that composes them. The longest path decides.

/** What a cluster needs to run services and containers. */
export const CORE = [
  'shared/api-types',
  'shared/base',
  'shared/causes',
  'shared/constraint',
  'shared/disk',
  'shared/dockerfile',
  'shared/ipam',
  'shared/memory',
  'shared/networks',
  'shared/peer',
  'shared/service-spec',
  'shared/syntax',
  'shared/tar',
  'shared/validation',
  'shared/volumes',
  'manager/allocator',
  'manager/ca',
  'manager/control',
  'manager/dispatcher',
  'manager/estimates',
  'manager/facts',
  'manager/identity',
  'manager/logs',
  'manager/loop',
  'manager/membership',
  'manager/orchestrator',
  'manager/placement',
  'manager/raft',
  'manager/rpc',
  'manager/scheduler',
  'manager/store',
  'manager/task-rules',
  'manager/volumes',
  'runtime',
  'overlay',
  'engine',
  'worker',
  'api',
]

/** Each feature has a row of the same name in ARCHITECTURE.md. Features may import the core, and each other. */
export const FEATURES = {
  'Stacks and releases': [
    'shared/compose',
    'shared/releases',
    'shared/risks',
    'manager/stacks',
    'manager/control/variables.ts',
    'stacks',
    'api/routes/stacks',
    'api/convert/release-builds.ts',
    'api/convert/releases.ts',
  ],
  'HTTP routes': [
    'shared/http-routes',
    'manager/http-routes',
    'manager/acme',
    'manager/control/http',
    'manager/dispatcher/assignments/http-channel.ts',
    'ingress',
    'worker/features/http-routes.ts',
    'api/routes/http',
  ],
  'Users and containment': ['shared/access', 'manager/access', 'manager/control/access', 'api/routes/access'],
  'Replicated volumes': ['shared/replication', 'manager/replication', 'data/replication'],
  'Backups and restore points': [
    'shared/backups',
    'manager/backup',
    'data/backup',
    'data/points',
    'data/history',
    'api/routes/backups',
  ],
  'Database upgrades': ['data/databases'],
  Automation: ['shared/automation', 'manager/automation'],
  Monitoring: ['shared/problems', 'manager/history', 'manager/control/status', 'monitoring', 'api/routes/monitoring'],
  'Upgrades and reboots': [
    'manager/machines',
    'manager/forecast',
    'manager/control/forecast.ts',
    'machines',
    'api/routes/maintenance.ts',
  ],
  Builds: ['engine/build', 'api/routes/build.ts', 'api/convert/build.ts'],
  Plugins: ['engine/plugins', 'api/routes/plugins.ts'],
  Dashboard: ['api/dashboard'],
}

/** The programs, and the files that put the parts together. They may import any feature. */
const COMPOSITION = [
  'cli',
  'daemon',
  'manager/index.ts',
  'manager/manager.ts',
  'manager/leadership.ts',
  'manager/control/index.ts',
  'worker/index.ts',
]

/**
 * The modules of features that files of the core still import. This list may only shrink. Instead of adding to it, let
 * the feature write what it decides into the store, or move a general function into the core.
 */
export const FEATURE_IMPORTS = {
  'api/routes/cluster-logs.ts': ['monitoring/history/logs/index.ts'],
  'api/routes/image-pinning.ts': ['shared/releases/built-images.ts'],
  'api/routes/swarm.ts': ['data/backup/contract.ts'],
  'manager/allocator/follow.ts': ['manager/http-routes/http-services.ts'],
  'manager/allocator/loop.ts': ['manager/http-routes/http-services.ts'],
  'manager/allocator/services.ts': ['manager/http-routes/http-services.ts'],
  'manager/control/dependencies.ts': ['shared/releases/reservations.ts'],
  'manager/control/payloads.ts': ['manager/acme/index.ts'],
  'manager/control/ports.ts': ['manager/http-routes/http-services.ts'],
  'manager/control/service-changes.ts': ['manager/automation/index.ts', 'manager/backup/index.ts'],
  'manager/control/services.ts': ['manager/control/http/http.ts'],
  'manager/control/streams.ts': ['manager/history/index.ts'],
  'manager/control/versions.ts': ['manager/history/index.ts'],
  'manager/control/volumes.ts': ['manager/backup/index.ts'],
  'manager/dispatcher/assignments/board.ts': ['manager/dispatcher/assignments/http-channel.ts'],
  'manager/membership/role-manager.ts': ['manager/access/grant-reviews.ts', 'manager/access/stack-accounts.ts'],
  'manager/orchestrator/containment.ts': ['manager/access/containment-change.ts'],
  'manager/orchestrator/optional-move-loop.ts': ['shared/access/index.ts'],
  'manager/orchestrator/ready-ports.ts': ['shared/http-routes/index.ts'],
  'manager/orchestrator/service-loop.ts': ['shared/access/index.ts'],
  'manager/orchestrator/withdrawal.ts': ['shared/http-routes/running-requests.ts'],
  'manager/task-rules/grants.ts': ['shared/access/index.ts'],
  'manager/task-rules/route-needs.ts': ['manager/http-routes/http-services.ts'],
  'manager/task-rules/servers.ts': ['shared/http-routes/index.ts'],
  'manager/task-rules/start-first.ts': ['shared/http-routes/index.ts'],
  'manager/task-rules/supervision.ts': ['shared/http-routes/index.ts'],
  'manager/volumes/database-calls.ts': ['shared/access/index.ts'],
  'manager/volumes/failovers.ts': ['shared/replication/index.ts'],
  'manager/volumes/operations.ts': ['shared/replication/index.ts'],
  'runtime/image/spare-images.ts': ['shared/releases/built-images.ts'],
  'shared/validation/replicated-mounts.ts': ['shared/replication/options.ts'],
  'worker/network/cluster-state.ts': ['ingress/contract.ts'],
}

/**
 * For each directory, what its children may import of each other. An import is checked in the innermost directory that
 * contains both files. A directory without a table has no rules, and a child without a row may import all its siblings.
 */
const SIBLINGS = {
  '': {
    shared: [],
    manager: ['shared'],
    runtime: [
      'shared/base',
      'shared/api-types',
      'shared/dockerfile',
      'shared/releases/built-images.ts',
      'shared/syntax',
      'shared/tar',
    ],
    overlay: ['shared/base', 'shared/ipam', 'shared/networks'],
    engine: [
      'shared/syntax',
      'shared/base',
      'shared/api-types',
      'shared/dockerfile',
      'shared/causes',
      'shared/disk',
      'shared/memory',
      'shared/ipam',
      'shared/volumes',
      'shared/service-spec/databases.ts',
      'shared/service-spec/database-volumes.ts',
      'runtime',
      'overlay',
    ],
    ingress: [
      'shared/base',
      'shared/api-types',
      'shared/http-routes',
      'shared/ipam',
      'shared/networks',
      'engine/contract.ts',
    ],
    worker: ['shared', 'runtime', 'overlay/contract.ts', 'engine/contract.ts', 'ingress/contract.ts'],
    data: ['shared', 'runtime', 'overlay/contract.ts', 'engine/contract.ts', 'engine/index.ts', 'worker'],
    stacks: ['shared', 'runtime', 'engine/build'],
    monitoring: ['shared', 'runtime/log', 'engine/contract.ts'],
    machines: ['shared'],
    api: [
      'shared',
      'runtime',
      'overlay/contract.ts',
      'overlay/plan',
      'engine',
      'ingress',
      'data/backup/contract.ts',
      'stacks/file-trees',
      'monitoring/history',
    ],
    cli: [
      'shared/base',
      'shared/api-types',
      'shared/automation',
      'shared/backups',
      'shared/causes',
      'shared/service-spec',
      'shared/syntax',
      'shared/validation',
      'shared/compose',
      'shared/dockerfile',
      'shared/http-routes',
      'shared/networks',
      'shared/releases',
      'shared/risks',
      'shared/tar',
      'shared/volumes',
      'stacks/file-trees',
      'machines/scripts.ts',
      'machines/preflight',
      'api/convert/networks.ts',
      'api/convert/releases.ts',
      'api/dashboard',
    ],
    daemon: [
      'shared',
      'manager',
      'runtime',
      'overlay',
      'engine',
      'ingress',
      'worker',
      'data',
      'stacks',
      'monitoring',
      'machines',
      'api',
    ],
  },
  shared: {
    base: [],
    'api-types': ['base'],
    syntax: ['base'],
    causes: ['base', 'api-types'],
    memory: ['causes'],
    ipam: ['base'],
    tar: ['base'],
    disk: ['base'],
    networks: ['base'],
    releases: ['base', 'api-types'],
    volumes: ['base'],
    replication: ['base', 'volumes'],
    'http-routes': ['base', 'api-types', 'service-spec/lookups.ts'],
    peer: ['base', 'api-types', 'volumes'],
    dockerfile: ['base', 'api-types', 'syntax'],
    risks: ['base', 'api-types', 'releases', 'syntax', 'volumes'],
    compose: ['base', 'api-types', 'dockerfile', 'releases', 'risks', 'syntax'],
    'service-spec': ['base', 'api-types', 'causes', 'syntax'],
    constraint: ['base', 'ipam', 'syntax'],
    validation: ['base', 'api-types', 'constraint', 'ipam', 'networks', 'replication', 'service-spec', 'volumes'],
    automation: ['base', 'http-routes', 'service-spec', 'syntax'],
    backups: ['base', 'automation', 'service-spec', 'volumes'],
    access: ['base', 'api-types', 'causes', 'http-routes', 'releases', 'service-spec', 'syntax', 'volumes'],
    problems: ['base', 'api-types', 'causes', 'ipam', 'releases', 'service-spec', 'volumes'],
  },
  // Loops never import each other: they communicate through the store.
  manager: {
    raft: [],
    store: [],
    rpc: [],
    facts: ['store'],
    loop: ['store'],
    placement: ['store', 'facts'],
    volumes: ['store', 'facts', 'loop', 'placement', 'rpc'],
    'http-routes': ['store', 'facts', 'volumes'],
    'task-rules': ['store', 'facts', 'http-routes', 'placement', 'volumes'],
    access: ['store', 'facts', 'task-rules'],
    identity: ['store', 'facts', 'task-rules', 'volumes'],
    orchestrator: ['store', 'facts', 'loop', 'access', 'placement', 'task-rules', 'volumes'],
    scheduler: ['store', 'facts', 'loop', 'identity', 'placement', 'task-rules', 'volumes'],
    estimates: ['store', 'facts', 'loop', 'placement', 'task-rules'],
    automation: ['store', 'facts', 'loop', 'http-routes', 'rpc', 'task-rules'],
    allocator: ['store', 'facts', 'loop', 'http-routes', 'identity', 'rpc', 'task-rules'],
    acme: ['store', 'facts', 'loop', 'access', 'http-routes'],
    history: ['store', 'facts', 'loop', 'rpc'],
    dispatcher: ['store', 'facts', 'loop', 'http-routes', 'rpc', 'acme', 'identity', 'task-rules', 'placement'],
    logs: ['store', 'facts', 'dispatcher', 'rpc'],
    ca: ['store', 'facts', 'loop', 'rpc'],
    backup: ['store', 'facts', 'automation', 'identity', 'task-rules', 'placement', 'raft', 'volumes'],
    // A forecast applies the loops' own decisions to a draft of the store.
    forecast: ['store', 'facts', 'orchestrator', 'task-rules', 'placement', 'scheduler', 'volumes'],
    machines: ['store', 'facts', 'loop', 'forecast', 'placement', 'task-rules', 'raft'],
    membership: ['store', 'facts', 'loop', 'access', 'ca', 'dispatcher', 'raft', 'rpc', 'volumes'],
    replication: ['store', 'facts', 'loop', 'control', 'placement', 'raft', 'rpc', 'task-rules', 'volumes'],
    control: [
      'store',
      'facts',
      'loop',
      'access',
      'http-routes',
      'acme',
      'allocator',
      'automation',
      'backup',
      'stacks/images',
      'ca',
      'forecast',
      'history',
      'identity',
      'task-rules',
      'placement',
      'raft',
      'rpc',
      'scheduler',
      'volumes',
    ],
    'stacks/images': ['store', 'facts', 'task-rules', 'placement', 'rpc'],
    'stacks/git': ['store', 'facts', 'loop', 'access', 'http-routes', 'control', 'rpc', 'task-rules'],
    stacks: [
      'store',
      'facts',
      'loop',
      'access',
      'http-routes',
      'acme',
      'automation',
      'replication/groups.ts',
      'backup',
      'control',
      'history',
      'identity',
      'task-rules',
      'placement',
      'rpc',
      'volumes',
    ],
  },
  'manager/stacks': {
    images: [],
    'releases/planning': ['images', 'stops'],
    'releases/running': ['images', 'stops'],
    releases: ['images'],
    git: ['releases'],
    runs: ['releases'],
    stops: ['releases/model'],
    tags: ['releases', 'images'],
  },
  'manager/stacks/releases': {
    model: [],
    planning: ['model'],
    verifying: ['model'],
    running: ['model', 'planning', 'verifying'],
  },
  overlay: { model: [], rules: ['model'], plan: ['model', 'rules'], linux: ['model'] },
  data: {
    backup: [],
    databases: ['backup'],
    replication: [],
    points: ['backup', 'replication'],
    history: ['backup', 'points'],
  },
  stacks: { 'file-trees': [], images: ['file-trees'], git: ['file-trees'] },
  monitoring: { history: [], alerts: [] },
}

/** Directories that are built on top of their parent. The rest of the parent does not know them. */
const ON_TOP = ['engine/build', 'engine/plugins', 'api/dashboard']

/** `compose config -q` reads a release as the API does. */
const RELEASE_READERS = [
  'json',
  'networks',
  'payloads',
  'read',
  'release-builds',
  'releases',
  'services',
  'task-settings',
].map((name) => `api/convert/${name}.ts`)
const RELEASE_READER_IMPORTS = [
  ...RELEASE_READERS,
  'shared',
  'overlay/contract.ts',
  'overlay/plan/endpoint-options.ts',
  'runtime/log/driver.ts',
  'runtime/spec/capabilities.ts',
]

/**
 * Directories and files that the client loads too, with all that they may import. They must not bring the daemon's code
 * along.
 */
const IN_CLIENT = {
  'api/dashboard': ['shared/base', 'shared/api-types', 'api/status.ts', 'api/web-socket.ts'],
  'stacks/file-trees': ['shared/base', 'shared/api-types', 'shared/compose', 'shared/dockerfile'],
  'machines/preflight': ['shared/base'],
  ...Object.fromEntries(RELEASE_READERS.map((file) => [file, RELEASE_READER_IMPORTS])),
}

const isIn = (path, directory) => directory === '' || path === directory || path.startsWith(`${directory}/`)

const MARKS = [
  ...CORE.map((path) => ({ path, part: 'core' })),
  ...COMPOSITION.map((path) => ({ path, part: 'composition' })),
  ...Object.entries(FEATURES).flatMap(([part, paths]) => paths.map((path) => ({ path, part }))),
].sort((a, b) => b.path.length - a.path.length)

/** Returns `core`, `composition` or the name of a feature for a path below src. Returns undefined if it has no mark. */
export const findPart = (file) => MARKS.find(({ path }) => isIn(file, path))?.part

// Without a row, a new directory could import anything.
for (const parent of Object.keys(SIBLINGS).filter((directory) => directory !== 'overlay')) {
  for (const entry of readdirSync(join(SRC, parent), { withFileTypes: true })) {
    if (entry.isDirectory() && !(entry.name in SIBLINGS[parent]))
      throw new Error(`${join('src', parent, entry.name)} needs a row in scripts/import-rules.js`)
  }
}
for (const path of [
  ...ON_TOP,
  ...Object.keys({ ...IN_CLIENT, ...FEATURE_IMPORTS }),
  ...MARKS.map(({ path }) => path),
]) {
  if (!existsSync(join(SRC, path))) throw new Error(`scripts/import-rules.js names src/${path}, which is gone`)
}

function findCommonDirectory(from, to) {
  const names = from.split('/')
  while (!isIn(to, names.join('/'))) names.pop()
  return names.join('/')
}

function checkSiblings(from, to) {
  const parent = findCommonDirectory(from, to)
  const table = SIBLINGS[parent] ?? {}
  const findRow = (path) => Object.keys(table).find((name) => isIn(path, join(parent, name)))
  const row = findRow(from)
  if (row === undefined || findRow(to) === undefined) return []
  if (table[row].some((allowed) => isIn(to, join(parent, allowed)))) return []
  return [`Within ${join('src', parent)}, ${row} may import: ${table[row].join(', ') || 'nothing else'}.`]
}

function checkOnTop(from, to) {
  const broken = ON_TOP.filter(
    (directory) => isIn(to, directory) && isIn(from, dirname(directory)) && !isIn(from, directory),
  )
  return broken.map(
    (directory) => `src/${directory} is built on src/${dirname(directory)}. Compose them in src/daemon.`,
  )
}

function checkClient(from, to) {
  const directory = Object.keys(IN_CLIENT).find((each) => isIn(from, each))
  if (directory === undefined || [directory, ...IN_CLIENT[directory]].some((allowed) => isIn(to, allowed))) return []
  return [`The client loads src/${directory}, so it may import only: ${IN_CLIENT[directory].join(', ')}.`]
}

function checkCore(from, to) {
  if (findPart(from) !== 'core') return []
  const feature = findPart(to)
  if (feature === 'composition') return [`The core may not import src/${to}, which may import any feature.`]
  if (!(feature in FEATURES) || FEATURE_IMPORTS[from]?.includes(to)) return []
  return [`The core may not import the feature "${feature}". See "Imports" in ARCHITECTURE.md.`]
}

/** Checks what only the whole file can show. `imported` has the paths of the modules that it imports. */
function checkFile(file, imported) {
  if (findPart(file) === undefined) return ['Add the directory to CORE or FEATURES in scripts/import-rules.js.']
  const unused = (FEATURE_IMPORTS[file] ?? []).filter((module) => !imported.has(module))
  return unused.map(
    (module) => `${module} is no longer imported. Remove it from FEATURE_IMPORTS in scripts/import-rules.js.`,
  )
}

const IMPORT_CHECKS = [checkSiblings, checkOnTop, checkClient, checkCore]

export const importDirection = {
  create(context) {
    const from = relative(SRC, context.filename)
    const imported = new Set()
    const checkImport = ({ source }) => {
      if (!source?.value?.startsWith('.')) return
      const to = join(dirname(from), source.value)
      if (to.startsWith('../')) return
      imported.add(to)
      for (const message of IMPORT_CHECKS.flatMap((check) => check(from, to))) context.report({ node: source, message })
    }
    return {
      'ImportDeclaration, ImportExpression, ExportNamedDeclaration, ExportAllDeclaration, TSImportType': checkImport,
      'Program:exit'(node) {
        for (const message of checkFile(from, imported)) context.report({ node, message })
      },
    }
  },
}
