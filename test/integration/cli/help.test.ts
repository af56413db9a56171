/** essaim has every command of docker, with the same names, flags, arguments and help. */
import assert from 'node:assert/strict'
import { before, test } from 'node:test'
import { loadGroups, type Specs } from '../../../src/cli/groups.ts'
import { toFlag } from '../../../src/cli/flags/index.ts'
import { formatHelp, locate } from '../../../src/cli/flags/locate.ts'
import { DOCKER, dockerIsMissing, makeClients, run } from './command-line.ts'

/** Commands that need client plugins, content trust or checkpoints, which are not supported. */
const WITHOUT = new Set(['buildx', 'checkpoint', 'compose', 'manifest', 'trust', 'volume update'])
/** Flags for volumes of cluster storage plugins. */
const CLUSTER_VOLUMES = [
  'availability',
  'cluster',
  'group',
  'limit-bytes',
  'required-bytes',
  'scope',
  'secret',
  'sharing',
  'topology-preferred',
  'topology-required',
  'type',
]
/** Flags for Windows, for checkpoints and for access to the engine from a container, and --help. */
const FLAGS_WITHOUT = new Set([
  'cpu-count',
  'cpu-percent',
  'io-maxbandwidth',
  'io-maxiops',
  'checkpoint',
  'checkpoint-dir',
  'use-api-socket',
  'help',
  'tree',
])

interface Flag {
  readonly short: string
  readonly valued: boolean
}

/** Parses docker's help into flags by their long names. */
function flagsOf(help: string): ReadonlyMap<string, Flag> {
  const options = /\n(?:Global )?Options:\n([\s\S]*?)(?:\n\n|$)/.exec(help)?.[1] ?? ''
  return new Map(
    [...options.matchAll(/^ {2,6}(?:-(\w), )? *--([\w-]+)(?: (\S+))?(?: {2,}|$)/gm)].map(
      ([, short = '', long = '', value]) => [long, { short, valued: value !== undefined }],
    ),
  )
}

function commandsOf(help: string): readonly string[] {
  const sections = [...help.matchAll(/\n(?:Common |Management |Swarm )?Commands:\n([\s\S]*?)(?=\n\n|$)/g)].map(
    ([, lines = '']) => lines,
  )
  return sections.flatMap((lines) => [...lines.matchAll(/^ {2}([\w-]+)/gm)].map(([, name = '']) => name))
}

const usageOf = (help: string): string => (/^Usage: {2}(.*)$/m.exec(help)?.[1] ?? '').replaceAll('docker', 'essaim')
const aliasesOf = (help: string): readonly string[] =>
  (/\nAliases:\n {2}(.*)\n/.exec(help)?.[1] ?? '').replaceAll('docker', 'essaim').split(', ').sort()

let specs: Specs
before(async () => {
  specs = await loadGroups([])
})

async function dockerHelp(words: readonly string[]): Promise<string> {
  const { stdout, stderr } = await run(DOCKER, [...words, '--help'], {
    ...process.env,
    DOCKER_CONFIG: '/nonexistent',
    HOME: '/root',
    DOCKER_HOST: 'unix:///nonexistent',
  })
  return stdout + stderr
}

/** Returns all subcommands of a command, each with docker's help. */
async function walk(words: readonly string[]): Promise<readonly (readonly [string, string])[]> {
  const help = await dockerHelp(words)
  const names = commandsOf(help)
    .map((name) => [...words, name])
    .filter((path) => !WITHOUT.has(path.join(' ')))
  if (names.length === 0) return [[words.join(' '), help]]
  const below: (readonly [string, string])[] = []
  for (const path of names) below.push(...(await walk(path)))
  return below
}

test('every docker command exists, with its flags, arguments and aliases', { skip: dockerIsMissing }, async (t) => {
  for (const [name, help] of await walk([])) {
    await t.test(name, () => {
      const located = locate('essaim', specs, name.split(' '))
      assert.equal(located?.path, `essaim ${name}`, 'there is no such command')
      const own = formatHelp('essaim', located)
      // In essaim, these two also show the whole cluster.
      if (name !== 'history' && name !== 'top') assert.equal(usageOf(own), usageOf(help))
      // Only essaim has `service tasks`, which early versions of Docker had.
      assert.deepEqual(name === 'service ps' ? [''] : aliasesOf(own), aliasesOf(help))
      const mine = new Map(
        'commands' in located.spec
          ? []
          : (located.spec.options ?? [])
              .map(toFlag)
              .map(({ long, short = '', kind }) => [long, { short, valued: kind === 'value' }]),
      )
      const theirs = flagsOf(help)
      const left = [...theirs].filter(
        ([long]) => !FLAGS_WITHOUT.has(long) && !(name.startsWith('volume ') && CLUSTER_VOLUMES.includes(long)),
      )
      assert.deepEqual(
        left.filter(([long]) => !mine.has(long)).map(([long]) => long),
        [],
        'flags that docker has',
      )
      for (const [long, flag] of left) assert.deepEqual(mine.get(long), flag, `--${long}`)
    })
  }
})

test('an invalid value of a flag exits with status 125 and the usage, whichever parser finds it', async (t) => {
  const clients = await makeClients((directory) => `${directory}/none.sock`)
  t.after(() => clients.remove())
  for (const flag of ['--cpus', '--memory', '--mount']) {
    const { status, stderr } = await clients.essaim(['run', flag, 'x', 'demo:1'])
    assert.equal(status, 125, stderr)
    assert.match(stderr, /^invalid argument "x" for .*\n\nUsage:/)
  }
})
