// Checks the direction of imports, the purity of decision code, and safe access to files of containers.
import { globSync } from 'node:fs'
import tseslint from 'typescript-eslint'
import { documentedThrows, noDiscardedErrors, noExistsSync } from './scripts/error-rules.js'
import { importDirection } from './scripts/import-rules.js'
import { noTextDecisions } from './scripts/text-rules.js'

/** Code without clock, randomness or I/O. */
const PURE = [
  'src/shared/{access,causes,compose,constraint,disk,dockerfile,ipam,memory,syntax,validation,volumes}/*.ts',
  'src/shared/networks/!(public-address).ts',
  'src/shared/releases/!(consent).ts',
  'src/shared/automation/!(schedule-policy).ts',
  'src/shared/compose/variables/*.ts',
  'src/shared/syntax/template/*.ts',
  'src/monitoring/alerts/{ledger,messages,targets}.ts',
  'src/shared/problems/*.ts',
  'src/shared/risks/**/*.ts',
  'src/shared/http-routes/**/*.ts',
  'src/manager/placement/*.ts',
  'src/manager/history/!(recorder).ts',
  'src/manager/machines/!(index).ts',
  'src/manager/raft/core/**/*.ts',
  'src/manager/scheduler/!(loop).ts',
  'src/shared/replication/*.ts',
  'src/shared/service-spec/*.ts',
  'src/worker/tasks/{restart-plan,transitions}.ts',
  'src/overlay/{model,plan,rules}/**/*.ts',
  'src/runtime/spec/**/*.ts',
]

// ESLint ignores a pattern that matches nothing, so renaming a file would silently end its check.
for (const pattern of PURE)
  if (globSync(pattern, { cwd: import.meta.dirname }).length === 0) throw new Error(`PURE: no file matches ${pattern}`)

/**
 * This code handles files that containers, images or builds write. A symbolic link among them can point to the host.
 */
const HOSTILE_TREES = {
  files: ['src/{engine,runtime}/**/*.ts'],
  // These implement the safe access, or extract into directories that no other process can write.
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

/** This uses the rule of typescript-eslint, because `IMPORTS` would replace that of ESLint. */
const ONE_RUNNER = {
  files: ['src/**/*.ts'],
  ignores: ['src/shared/base/program.ts'],
  rules: {
    '@typescript-eslint/no-restricted-imports': [
      'error',
      ...['node:child_process', 'child_process'].map((name) => ({
        name,
        allowImportNames: ['spawn', 'fork'],
        allowTypeImports: true,
        message: 'Use runProgram (src/shared/base/program.ts). Only daemons and streams use spawn.',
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
            regex: '\\.\\./(proto/|src/(?!shared/(api-types|base|causes|compose|releases|risks|syntax)/))',
            message:
              'The page may import only api-types, base, causes, compose, releases, risks and syntax from src/shared.',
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

/**
 * Reports `const [a, b] = [x, y]`. It is a rule of its own, because each `no-restricted-syntax` replaces the one
 * before.
 */
const oneAssignment = {
  create(context) {
    const check = (pattern, value) => {
      const list = value?.type === 'TSAsExpression' ? value.expression : value
      if (pattern.type !== 'ArrayPattern' || list?.type !== 'ArrayExpression') return
      if (list.elements.some((element) => element?.type === 'SpreadElement')) return
      context.report({ node: pattern, message: 'Write one statement for each variable.' })
    }
    return {
      VariableDeclarator: ({ id, init }) => check(id, init),
      AssignmentExpression: ({ left, right }) => check(left, right),
    }
  },
}

/** The files in which the texts of other programs enter, each with these programs. They turn the texts into codes. */
const TRANSLATORS = {
  'src/shared/causes/foreign-texts.ts': 'Docker, and earlier builds of Essaim',
  'src/shared/compose/yaml-errors.ts': 'the YAML library',
  'src/api/control-client.ts': 'grpc-js',
  'src/api/json-body.ts': 'JSON.parse',
  'src/cli/client-errors.ts': "Docker, and Go's HTTP server",
  'src/cli/migrate/transfer/images.ts': 'docker load, and the OCI runtime',
  'src/data/backup/settings.ts': 'restic',
  'src/data/backup/target/rclone.ts': 'rclone',
  'src/engine/build/buildkit/trace.ts': "the progress of a pull, in Docker's format",
  'src/engine/lifecycle/start-error.ts': 'crun and runc',
  'src/ingress/haproxy/launcher.ts': 'HAProxy',
  'src/machines/preflight/{firewall,kernel,limits,ports}.ts': 'nft, iptables, ip, sh and /proc',
  'src/runtime/confined/memory.ts': 'Go, rsync, coreutils, xz and Node.js, when they run out of memory',
  'src/shared/automation/schedule-policy.ts': 'the parser of cron expressions',
  'src/manager/rpc/{leader-proxy,status}.ts': 'grpc-js',
  'src/monitoring/alerts/deliver.ts': 'OpenSSL',
  'src/runtime/layers/extract.ts': 'bwrap',
  'src/shared/base/web-request.ts': 'Node.js',
  'src/stacks/git/follower.ts': 'git and ssh',
  'src/worker/state/level-database.ts': 'LevelDB',
}

const NO_TEXT_DECISIONS = {
  files: ['src/**/*.ts', 'dashboard/src/**/*.{ts,tsx}'],
  ignores: Object.keys(TRANSLATORS),
  rules: { 'essaim/no-text-decisions': 'error' },
}

/** The `essaim` command keeps no state, and has no log. */
const NO_UNKNOWN_ERRORS = {
  files: ['src/**/*.ts'],
  ignores: ['src/cli/**'],
  rules: { 'essaim/no-discarded-errors': 'error', 'essaim/no-exists-sync': 'error' },
}

const IMPORTS = {
  files: ['src/**/*.ts'],
  rules: {
    'essaim/import-direction': 'error',
    'no-restricted-imports': [
      'error',
      { name: 'koffi', message: 'Declare functions of the C library in src/shared/base/libc.ts.' },
    ],
  },
}

export default tseslint.config(
  { ignores: ['proto/gen/**', 'dist/**', 'node_modules/**'] },
  {
    files: ['**/*.{ts,tsx}'],
    plugins: {
      essaim: {
        rules: {
          'import-direction': importDirection,
          'one-assignment': oneAssignment,
          'no-text-decisions': noTextDecisions,
          'no-discarded-errors': noDiscardedErrors,
          'no-exists-sync': noExistsSync,
          'documented-throws': documentedThrows,
        },
      },
    },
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
      'essaim/one-assignment': 'error',
    },
  },
  IMPORTS,
  { files: ['src/shared/base/libc.ts'], rules: { 'no-restricted-imports': 'off' } },
  ONE_RUNNER,
  HOSTILE_TREES,
  PAGE,
  NO_TEXT_DECISIONS,
  NO_UNKNOWN_ERRORS,
  { files: ['src/**/*.ts'], rules: { 'essaim/documented-throws': 'error' } },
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
