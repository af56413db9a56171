/**
 * Which directory of src may import which, and the rule of ESLint that checks it. ARCHITECTURE.md explains the order.
 */
import { existsSync, readdirSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'

const SRC = join(import.meta.dirname, '../src')

/**
 * For each directory, what its children may import of each other. An import is checked in the innermost directory that
 * contains both files. A directory without a table has no rules, and a child without a row may import all its siblings.
 */
const SIBLINGS = {
  '': {
    shared: [],
    manager: ['shared'],
    runtime: ['shared/base', 'shared/api-types', 'shared/dockerfile', 'shared/releases/built-images.ts', 'shared/tar'],
    overlay: ['shared/base', 'shared/ipam', 'shared/networks'],
    engine: [
      'shared/syntax/ports.ts',
      'shared/base',
      'shared/api-types',
      'shared/dockerfile',
      'shared/causes',
      'shared/disk',
      'shared/memory',
      'shared/ipam',
      'shared/volumes',
      'shared/service-spec/databases.ts',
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
      'shared/causes',
      'shared/syntax',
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
    'http-routes': ['base', 'api-types'],
    peer: ['base', 'api-types', 'volumes'],
    dockerfile: ['base', 'api-types', 'syntax'],
    risks: ['base', 'api-types', 'releases', 'volumes'],
    compose: ['base', 'api-types', 'dockerfile', 'releases', 'risks', 'syntax'],
    'service-spec': ['base', 'api-types', 'causes', 'syntax'],
    access: ['base', 'api-types', 'causes', 'http-routes', 'releases', 'service-spec', 'syntax', 'volumes'],
    problems: ['base', 'api-types', 'causes', 'ipam', 'releases', 'service-spec', 'volumes'],
  },
  // Loops never import each other: they communicate through the store.
  manager: {
    raft: [],
    store: [],
    rpc: [],
    constraint: [],
    facts: ['store'],
    loop: ['store'],
    placement: ['store', 'facts', 'constraint'],
    volumes: ['store', 'facts', 'loop', 'placement', 'rpc'],
    'http-routes': ['store', 'facts', 'volumes'],
    'task-rules': ['store', 'facts', 'http-routes', 'placement', 'volumes'],
    access: ['store', 'facts', 'task-rules'],
    identity: ['store', 'facts', 'task-rules', 'volumes'],
    orchestrator: ['store', 'facts', 'loop', 'access', 'constraint', 'placement', 'task-rules', 'volumes'],
    scheduler: ['store', 'facts', 'loop', 'constraint', 'identity', 'placement', 'task-rules', 'volumes'],
    estimates: ['store', 'facts', 'loop', 'placement', 'task-rules'],
    automation: ['store', 'facts', 'loop', 'http-routes', 'rpc', 'task-rules'],
    allocator: ['store', 'facts', 'loop', 'http-routes', 'identity', 'task-rules'],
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
      'constraint',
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
    'stacks/git': ['store', 'facts', 'loop', 'access', 'http-routes', 'control', 'rpc'],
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

/**
 * Directories that the client loads too, with all that they may import. They must not bring the daemon's code along.
 */
const IN_CLIENT = {
  'api/dashboard': ['shared/base', 'shared/api-types', 'api/status.ts', 'api/web-socket.ts'],
  'stacks/file-trees': ['shared/base', 'shared/api-types', 'shared/compose', 'shared/dockerfile'],
  'machines/preflight': ['shared/base'],
}

// Without a row, a new directory could import anything.
for (const parent of Object.keys(SIBLINGS).filter((directory) => directory !== 'overlay')) {
  for (const entry of readdirSync(join(SRC, parent), { withFileTypes: true })) {
    if (entry.isDirectory() && !(entry.name in SIBLINGS[parent]))
      throw new Error(`${join('src', parent, entry.name)} needs a row in scripts/import-rules.js`)
  }
}
for (const directory of [...ON_TOP, ...Object.keys(IN_CLIENT)]) {
  if (!existsSync(join(SRC, directory)))
    throw new Error(`scripts/import-rules.js names src/${directory}, which is gone`)
}

const isIn = (path, directory) => directory === '' || path === directory || path.startsWith(`${directory}/`)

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

export const importDirection = {
  create(context) {
    const from = relative(SRC, context.filename)
    const check = ({ source }) => {
      if (!source?.value?.startsWith('.')) return
      const to = join(dirname(from), source.value)
      if (to.startsWith('../')) return
      for (const message of [...checkSiblings(from, to), ...checkOnTop(from, to), ...checkClient(from, to)])
        context.report({ node: source, message })
    }
    return { 'ImportDeclaration, ImportExpression, ExportNamedDeclaration, ExportAllDeclaration': check }
  },
}
