// Checks the direction of imports, the purity of decision code, and safe access to files of containers.
import { globSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import tseslint from 'typescript-eslint'

/** What each folder may import, in addition to itself, proto/ and base. */
const ALLOWED = {
  base: [],
  peer: ['api-types'],
  history: ['peer', 'api-types', 'engine/contract.ts', 'runtime/log'],
  'api-types': [],
  'service-spec': ['api-types', 'syntax'],
  access: ['api-types', 'ingress/routes', 'service-spec', 'syntax'],
  problems: ['api-types', 'overlay/ipam', 'service-spec/databases.ts'],
  alerts: ['api-types', 'peer', 'problems'],
  manager: [
    'access',
    'api-types',
    'compose/spec-changes.ts',
    'problems',
    'peer',
    'overlay/ipam',
    'ingress/routes',
    'replication/protocol',
    'service-spec',
    'syntax',
  ],
  overlay: [],
  ingress: ['api-types', 'engine/contract.ts'],
  runtime: ['api-types'],
  engine: ['runtime', 'overlay', 'api-types', 'service-spec/databases.ts'],
  worker: ['peer', 'engine', 'api-types', 'ingress/contract.ts', 'overlay/contract.ts', 'runtime', 'service-spec'],
  build: ['engine', 'api-types', 'runtime'],
  plugins: ['engine', 'api-types', 'overlay/contract.ts', 'overlay/ipam', 'runtime'],
  api: [
    'access',
    'problems',
    'backup/contract.ts',
    'history',
    'peer',
    'plugins',
    'build',
    'file-trees',
    'engine',
    'api-types',
    'ingress',
    'overlay/contract.ts',
    'overlay/ipam',
    'overlay/plan',
    'runtime',
    'service-spec',
  ],
  backup: ['api-types', 'engine', 'peer', 'runtime', 'service-spec', 'worker'],
  replication: ['overlay/contract.ts', 'peer', 'runtime', 'worker/volumes'],
  syntax: [],
  compose: ['api-types', 'syntax'],
  dashboard: ['api-types', 'api/status.ts', 'api/web-socket.ts'],
  'file-trees': ['api-types'],
  git: ['api-types', 'build', 'compose', 'file-trees', 'ingress/routes', 'peer', 'runtime', 'syntax'],
  'release-images': ['access', 'api-types', 'build', 'file-trees', 'peer', 'runtime'],
  machines: ['api-types', 'peer'],
  cli: ['machines/scripts.ts', 'api-types', 'compose', 'dashboard', 'file-trees', 'preflight', 'syntax'],
  preflight: [],
}
const FOLDERS = Object.keys(ALLOWED)

/** The same within the manager. Loops never import each other: they communicate through the store. */
const MANAGER_ALLOWED = {
  raft: [],
  store: [],
  placement: ['store', 'constraint'],
  volumes: ['store', 'placement', 'rpc'],
  orchestrator: ['store', 'constraint', 'placement', 'volumes'],
  scheduler: ['store', 'constraint', 'placement', 'volumes'],
  automation: ['store', 'rpc'],
  allocator: ['store'],
  acme: ['store'],
  history: ['store', 'rpc'],
  dispatcher: ['store', 'rpc', 'acme'],
  logs: ['store', 'dispatcher', 'rpc'],
  ca: ['store', 'rpc'],
  rpc: [],
  constraint: [],
  backup: ['store', 'automation', 'placement', 'raft', 'volumes'],
  builds: ['store', 'orchestrator', 'placement', 'rpc'],
  git: ['store', 'control', 'releases', 'rpc'],
  forecast: ['store', 'orchestrator', 'placement', 'scheduler', 'volumes'],
  maintenance: ['store', 'forecast', 'orchestrator', 'raft'],
  releases: [
    'store',
    'acme',
    'automation',
    'backup',
    'builds',
    'control',
    'history',
    'orchestrator',
    'placement',
    'rpc',
    'volumes',
  ],
  membership: ['store', 'ca', 'dispatcher', 'raft', 'rpc', 'volumes'],
  replication: ['store', 'control', 'placement', 'raft', 'rpc', 'volumes'],
  control: [
    'store',
    'acme',
    'allocator',
    'automation',
    'backup',
    'builds',
    'ca',
    'constraint',
    'forecast',
    'history',
    'orchestrator',
    'placement',
    'raft',
    'rpc',
    'scheduler',
    'volumes',
  ],
}

/** The layers of src/overlay, with the layers that each may import. */
const OVERLAY_ALLOWED = {
  ipam: [],
  model: ['ipam'],
  rules: ['ipam', 'model'],
  plan: ['ipam', 'model', 'rules'],
  linux: ['ipam', 'model'],
}

// Without a row, a folder could import anything. Only the daemon may.
for (const [parent, rows] of [
  ['src', [...FOLDERS, 'daemon']],
  ['src/manager', Object.keys(MANAGER_ALLOWED)],
]) {
  for (const entry of readdirSync(join(import.meta.dirname, parent), { withFileTypes: true }))
    if (entry.isDirectory() && !rows.includes(entry.name))
      throw new Error(`${parent}/${entry.name} needs a row in eslint.config.js that says what it may import`)
}

/** Code without clock, randomness or I/O. */
const PURE = [
  'src/{access,compose,syntax}/*.ts',
  'src/syntax/template/*.ts',
  'src/alerts/{ledger,messages,targets}.ts',
  'src/problems/*.ts',
  'src/ingress/routes/**/*.ts',
  'src/manager/{constraint,placement}/*.ts',
  'src/manager/history/!(recorder).ts',
  'src/manager/maintenance/!(index).ts',
  'src/manager/raft/core/**/*.ts',
  'src/manager/scheduler/!(loop).ts',
  'src/replication/protocol/*.ts',
  'src/service-spec/*.ts',
  'src/worker/tasks/transitions.ts',
  'src/overlay/{ipam,model,plan,rules}/**/*.ts',
  'src/runtime/{spec,dockerfile}/**/*.ts',
]

// ESLint ignores a pattern that matches nothing, so renaming a file would silently end its check.
for (const pattern of PURE)
  if (globSync(pattern, { cwd: import.meta.dirname }).length === 0) throw new Error(`PURE: no file matches ${pattern}`)

/** This code handles files that containers, images or builds write. A symbolic link among them can point to the host. */
const HOSTILE_TREES = {
  files: ['src/{engine,build,runtime}/**/*.ts'],
  // These implement the safe access, or extract into folders that no other process can write.
  ignores: ['src/runtime/{layers,tree}/**', 'src/engine/files/running-root.ts'],
  rules: {
    'no-restricted-syntax': [
      'error',
      {
        selector: 'CallExpression > Literal[value=/^(tar|cp|mv|rsync)$/]:first-child',
        message:
          'This follows symbolic links. Copy with copyTree (src/runtime/tree), read archives with extract (src/runtime/layers).',
      },
      {
        selector: 'ImportSpecifier[imported.name=/^cp(Sync)?$/]',
        message: 'This follows symbolic links: use copyTree (src/runtime/tree).',
      },
      {
        selector:
          ':matches(CallExpression[callee.name=/^(join|resolve)$/], CallExpression[callee.property.name=/^(join|resolve)$/], TemplateLiteral[quasis.1.value.raw=/^\\u002f/], BinaryExpression[operator="+"]) > :matches(Identifier[name=/^(rootfs|merged|upperDir)$/], MemberExpression[property.name=/^(rootfs|merged|upperDir)$/])',
        message:
          'The path may contain a symbolic link: use openInRoot, readTextInRoot or statInRoot (src/runtime/tree).',
      },
      {
        selector: 'TemplateLiteral > TemplateElement[value.raw=/^.root(.|$)/]',
        message: 'The path may contain a symbolic link: use RunningRoot (src/engine/files/running-root.ts).',
      },
    ],
  },
}

/** This uses the rule of typescript-eslint, because the folders' rows below would replace that of ESLint. */
const ONE_RUNNER = {
  files: ['src/**/*.ts'],
  ignores: ['src/base/program.ts'],
  rules: {
    '@typescript-eslint/no-restricted-imports': [
      'error',
      ...['node:child_process', 'child_process'].map((name) => ({
        name,
        allowImportNames: ['spawn', 'fork'],
        allowTypeImports: true,
        message: 'Use runProgram (src/base/program.ts). Only daemons and streams use spawn.',
      })),
    ],
  },
}

/** The dashboard's page shows text that containers and workers control, and shares only pure code with the rest. */
const PAGE = {
  files: ['dashboard/**/*.{ts,tsx}'],
  rules: {
    'no-restricted-imports': [
      'error',
      {
        patterns: [
          {
            regex: '\\.\\./(proto/|src/(?!(api-types|base|compose|syntax)/))',
            message: 'The page may import src/api-types, src/base, src/compose and src/syntax.',
          },
        ],
      },
    ],
    'no-restricted-syntax': [
      'error',
      {
        selector: ':matches(Identifier, JSXIdentifier)[name=/^(dangerouslySetInner|inner|outer|insertAdjacent)HTML$/]',
        message: 'Show text, never HTML. The Content-Security-Policy refuses this.',
      },
    ],
  },
}

/** @param src the way from the importing file to src/ */
function restrictImports(folder, src = '**/../') {
  const allowed = ALLOWED[folder]
  const group = FOLDERS.filter((other) => other !== folder && other !== 'base')
    .flatMap((other) => {
      if (allowed.includes(other)) return []
      const inside = allowed
        .filter((each) => each.startsWith(`${other}/`))
        // As in .gitignore, a folder must be allowed before its files can be.
        .flatMap((each) => (each.endsWith('.ts') ? [`!**/${each}`] : [`!**/${each}`, `!**/${each}/**`]))
      return [`${src}${other}/**`, ...inside]
    })
    .concat(['**/../daemon/**'])
  return {
    files: [`src/${folder}/**/*.ts`],
    rules: {
      'no-restricted-imports': [
        'error',
        {
          patterns: [
            { group: ['koffi'], message: 'Declare functions of the C library in src/base/libc.ts.' },
            {
              group,
              message: `src/${folder} may import src/base, proto/ and: ${allowed.join(', ') || 'nothing else'}. Compose in src/daemon.`,
            },
          ],
        },
      ],
    },
  }
}

function restrictOverlay(layer) {
  const allowed = OVERLAY_ALLOWED[layer]
  const group = Object.keys(OVERLAY_ALLOWED)
    .filter((other) => other !== layer && !allowed.includes(other))
    .map((other) => `**/../${other}/**`)
  const message = `src/overlay/${layer} may import these layers: ${allowed.join(', ') || 'none'}. Shared types go in model/.`
  // A later rule replaces an earlier one, so the patterns of the whole folder are repeated.
  const [level, { patterns }] = restrictImports('overlay').rules['no-restricted-imports']
  return {
    files: [`src/overlay/${layer}/**/*.ts`],
    rules: { 'no-restricted-imports': [level, { patterns: [...patterns, { group, message }] }] },
  }
}

/** `backup`, `history` and `replication` are folders of src/ and of the manager, so the number of `../` counts. */
function restrictManager(folder, depth) {
  const manager = '../'.repeat(depth + 1)
  const allowed = MANAGER_ALLOWED[folder]
  const group = Object.keys(MANAGER_ALLOWED)
    .filter((other) => other !== folder && !allowed.includes(other))
    .map((other) => `${manager}${other}/**`)
  // A later rule replaces an earlier one, so the patterns of the whole folder are repeated.
  const [, { patterns }] = restrictImports('manager', `${manager}../`).rules['no-restricted-imports']
  return {
    files: [`src/manager/${folder}/${'*/'.repeat(depth)}*.ts`],
    rules: {
      'no-restricted-imports': [
        'error',
        {
          patterns: [
            ...patterns,
            {
              group,
              message: `src/manager/${folder} may import within the manager: ${allowed.join(', ') || 'nothing else'}. Loops communicate through the store.`,
            },
          ],
        },
      ],
    },
  }
}

export default tseslint.config(
  { ignores: ['proto/gen/**', 'dist/**', 'node_modules/**'] },
  {
    files: ['**/*.{ts,tsx}'],
    extends: [tseslint.configs.strictTypeChecked],
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
    linterOptions: { reportUnusedDisableDirectives: 'error' },
    rules: {
      '@typescript-eslint/switch-exhaustiveness-check': ['error', { considerDefaultExhaustiveForUnions: true }],
      '@typescript-eslint/no-confusing-void-expression': [
        'error',
        { ignoreArrowShorthand: true, ignoreVoidOperator: true },
      ],
      '@typescript-eslint/restrict-template-expressions': ['error', { allowNumber: true }],
      '@typescript-eslint/no-unused-vars': ['error', { argsIgnorePattern: '^_', varsIgnorePattern: '^_' }],
      // Many interfaces return promises, and their simplest implementation has nothing to await.
      '@typescript-eslint/require-await': 'off',
      '@typescript-eslint/unbound-method': 'off',
      // Parsed JSON and YAML has the type unknown, and String() converts it.
      '@typescript-eslint/no-base-to-string': 'off',
      '@typescript-eslint/no-unnecessary-type-conversion': 'off',
      // `[...text]` counts code points, which is what docker's tables count.
      '@typescript-eslint/no-misused-spread': ['error', { allow: ['string'] }],
      'no-console': 'error',
    },
  },
  ...FOLDERS.map((folder) => restrictImports(folder)),
  { files: ['src/base/libc.ts'], rules: { 'no-restricted-imports': 'off' } },
  ...Object.keys(MANAGER_ALLOWED).flatMap((folder) => [0, 1, 2].map((depth) => restrictManager(folder, depth))),
  ...Object.keys(OVERLAY_ALLOWED).map(restrictOverlay),
  ONE_RUNNER,
  HOSTILE_TREES,
  PAGE,
  {
    files: PURE,
    rules: {
      'no-restricted-globals': [
        'error',
        ...['Date', 'setTimeout', 'setInterval', 'process', 'performance'].map((name) => ({
          name,
          message: 'This code must be pure: pass the value as an argument.',
        })),
      ],
      'no-restricted-properties': [
        'error',
        { object: 'Math', property: 'random', message: 'This code must be pure: take a Random.' },
      ],
      'no-restricted-syntax': [
        'error',
        { selector: 'ImportDeclaration[source.value=/^node:/]', message: 'This code must be pure: no node:* modules.' },
        { selector: ':function[async=true]', message: 'This code must be pure: decide synchronously.' },
      ],
    },
  },
  {
    files: ['test/**/*.ts', 'scripts/**/*.ts'],
    rules: {
      '@typescript-eslint/no-floating-promises': [
        'error',
        {
          allowForKnownSafeCalls: [
            { from: 'package', name: ['test', 'it', 'describe', 'suite'], package: 'node:test' },
          ],
        },
      ],
      '@typescript-eslint/no-non-null-assertion': 'off',
      '@typescript-eslint/no-unnecessary-type-parameters': 'off',
      // The type checker cannot see that a simulated fault changes a value between two lines.
      '@typescript-eslint/no-unnecessary-condition': 'off',
      'no-console': 'off',
    },
  },
)
