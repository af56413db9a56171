// The rules that a reviewer would otherwise have to repeat: direction of dependencies, purity, floating promises.
import tseslint from 'typescript-eslint'

/** Folder → what it may import besides itself, proto/ and base. Anything else is refused. */
const ALLOWED = {
  base: [],
  'engine-api': [],
  manager: ['overlay/ipam', 'http/routes'],
  overlay: [],
  http: ['engine-api', 'engine/contract.ts'],
  runtime: ['engine-api'],
  engine: ['runtime', 'overlay', 'engine-api'],
  worker: ['engine', 'engine-api', 'http/contract.ts', 'overlay/contract.ts', 'runtime'],
  build: ['engine', 'engine-api', 'runtime'],
  api: ['build', 'engine', 'engine-api', 'http', 'overlay/contract.ts', 'runtime'],
  cli: ['engine-api', 'preflight'],
  preflight: [],
}
const FOLDERS = Object.keys(ALLOWED)

/** Within the manager: loops never import one another; the store is where they meet. */
const MANAGER_ALLOWED = {
  raft: [],
  store: [],
  orchestrator: ['store'],
  scheduler: ['store'],
  automation: ['store', 'rpc'],
  allocator: ['store'],
  acme: ['store'],
  dispatcher: ['store', 'rpc', 'acme'],
  logs: ['store', 'dispatcher', 'rpc'],
  ca: ['store', 'rpc'],
  rpc: [],
}

const PURE = [
  'src/http/routes/**',
  'src/manager/raft/core/**',
  'src/manager/scheduler/{filters,strategies,ranking,core}/**',
  'src/overlay/{ipam,plan,rules}/**',
  'src/runtime/{spec,dockerfile}/**',
]

/** A container, an image or a build writes to these trees: by path, a link in them leads to files of the host. */
const HOSTILE_TREES = {
  files: ['src/{engine,build,runtime}/**/*.ts'],
  // What extracts into folders that nobody else writes to, and what is below this rule.
  ignores: ['src/runtime/{snapshot,tree}/**', 'src/engine/running-root.ts'],
  rules: {
    'no-restricted-syntax': [
      'error',
      {
        selector: 'CallExpression > Literal[value=/^(tar|cp|mv|rsync)$/]:first-child',
        message:
          'It follows links. Copy with copyTree (src/runtime/tree), read archives with extract (src/runtime/snapshot).',
      },
      {
        selector: 'ImportSpecifier[imported.name=/^cp(Sync)?$/]',
        message: 'It follows links: use copyTree (src/runtime/tree).',
      },
      {
        selector:
          'CallExpression[callee.name="join"] > :matches(Identifier[name=/^(rootfs|merged|upperDir)$/], MemberExpression[property.name=/^(rootfs|merged|upperDir)$/])',
        message: 'A link may be on the way: use openInRoot, readTextInRoot or statInRoot (src/runtime/tree).',
      },
      {
        selector: 'TemplateLiteral > TemplateElement[value.raw=/^.root(.|$)/]',
        message: 'A link may be on the way: use openRunningRoot (src/engine/running-root.ts).',
      },
    ],
  },
}

function restrictImports(folder) {
  const allowed = ALLOWED[folder]
  const group = FOLDERS.filter((other) => other !== folder && other !== 'base')
    .flatMap((other) => {
      if (allowed.includes(other)) return []
      const inside = allowed
        .filter((each) => each.startsWith(`${other}/`))
        // A folder has to be let in itself before what is in it can be.
        .flatMap((each) => (each.endsWith('.ts') ? [`!**/${each}`] : [`!**/${each}`, `!**/${each}/**`]))
      return [`**/../${other}/**`, ...inside]
    })
    .concat(['**/../daemon/**'])
  return {
    files: [`src/${folder}/**/*.ts`],
    rules: {
      'no-restricted-imports': [
        'error',
        {
          patterns: [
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

function restrictManager(folder) {
  const allowed = MANAGER_ALLOWED[folder]
  const group = Object.keys(MANAGER_ALLOWED)
    .concat(['control', 'membership'])
    .filter((other) => other !== folder && !allowed.includes(other))
    .map((other) => `**/../${other}/**`)
  const outside = ['worker', 'runtime', 'engine', 'api', 'cli', 'daemon'].map((other) => `**/../${other}/**`)
  return {
    files: [`src/manager/${folder}/**/*.ts`],
    rules: {
      'no-restricted-imports': [
        'error',
        {
          patterns: [
            { group: outside, message: 'The manager shares proto/ types alone with the rest of the node.' },
            {
              group,
              message: `src/manager/${folder} may import within the manager: ${allowed.join(', ') || 'nothing else'}. Loops meet in the store.`,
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
    files: ['**/*.ts'],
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
      // Awaiting is a contract of many interfaces whose simplest implementation has nothing to wait for.
      '@typescript-eslint/require-await': 'off',
      '@typescript-eslint/unbound-method': 'off',
      // Parsed JSON and YAML is unknown until String() says what it is taken for.
      '@typescript-eslint/no-base-to-string': 'off',
      '@typescript-eslint/no-unnecessary-type-conversion': 'off',
      // `[...text]` counts code points, which is what docker's tables count.
      '@typescript-eslint/no-misused-spread': ['error', { allow: ['string'] }],
      'no-console': 'error',
    },
  },
  ...FOLDERS.map(restrictImports),
  ...Object.keys(MANAGER_ALLOWED).map(restrictManager),
  HOSTILE_TREES,
  {
    files: PURE.map((pattern) => `${pattern}/*.ts`),
    rules: {
      'no-restricted-globals': [
        'error',
        ...['Date', 'setTimeout', 'setInterval', 'process', 'performance'].map((name) => ({
          name,
          message: 'A pure folder: take it as an input.',
        })),
      ],
      'no-restricted-properties': [
        'error',
        { object: 'Math', property: 'random', message: 'A pure folder: take a Random.' },
      ],
      'no-restricted-syntax': [
        'error',
        { selector: 'ImportDeclaration[source.value=/^node:/]', message: 'A pure folder: no node:* modules.' },
        { selector: ':function[async=true]', message: 'A pure folder: decide synchronously.' },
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
      // What a simulated fault changes between two lines, the type checker cannot see.
      '@typescript-eslint/no-unnecessary-condition': 'off',
      'no-console': 'off',
    },
  },
)
