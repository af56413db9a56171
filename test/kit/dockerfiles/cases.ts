/** Generates builds from a seed: a Dockerfile, its contexts and the client's flags, and a change of one of them. */
import { seededRandom } from '../../../src/shared/base/random.ts'
import { rawTar } from '../raw-tar.ts'
import { Choices, writeInstruction } from './instructions.ts'

/** A file has `data`, a link has `link`, and a directory has neither. */
export interface ProjectEntry {
  readonly data?: string | Buffer
  readonly link?: string
  readonly mode?: number
}

export interface BuildCase {
  /** By path. The main context is the directory `main`. */
  readonly files: Readonly<Record<string, ProjectEntry>>
  /** `PROJECT` stands for the directory of the files. */
  readonly flags: readonly string[]
}

const FILES: BuildCase['files'] = {
  'main/a.txt': { data: 'a' },
  'main/b.txt': { data: 'b', mode: 0o600 },
  'main/one.json': { data: '1' },
  'main/two.json': { data: '2', mode: 0o664 },
  'main/run.sh': { data: 'true', mode: 0o4755 },
  'main/.hidden': { data: '' },
  'main/with space': { data: 'space' },
  'main/é[1].md': { data: 'odd' },
  'main/empty': { mode: 0o700 },
  'main/src': { mode: 0o750 },
  'main/src/a.txt': { data: 'inner' },
  'main/src/x.log': { data: 'log' },
  'main/src/deep': { mode: 0o2775 },
  'main/src/deep/c.json': { data: 'c' },
  'main/src/deep/y.log': { data: 'log' },
  'main/src/deep/nowhere': { link: '/missing' },
  'main/src/up': { link: '../a.txt' },
  'main/to-file': { link: 'src/a.txt' },
  'main/to-directory': { link: '/src' },
  'main/whole.tar': {
    data: rawTar(
      { name: './', type: '5', mode: 0o711 },
      { name: './srv/', type: '5', mode: 0o700 },
      { name: './srv/packed', data: 'packed', mode: 0o640, pax: { uid: '7', gid: '8' } },
      { name: './srv/same', type: '1', link: './srv/packed', mode: 0o640, pax: { uid: '7', gid: '8' } },
      { name: './pointer', type: '2', link: 'srv/packed' },
    ),
  },
  'main/bare.tar': { data: rawTar({ name: 'lib/added', data: '1' }, { name: 'home/app/new/added', data: '2' }) },
  'more/etc/passwd': { data: 'app:x:5:6::/:/bin/sh\n' },
  'more/home/app/own': { data: 'more', mode: 0o640 },
  'more/home/app/skipped': { data: '' },
  'more/srv': {},
  'more/.dockerignore': { data: '**/skipped' },
  token: { data: 'secret' },
}

const IGNORED = [
  ...[
    '*.log',
    '**/*.log',
    '**.log',
    'src/**.log',
    '*/*/*.json',
    '/src/deep/',
    './src/../two.json',
    'src/deep/**',
    '.*',
  ],
  ...[
    'src/deep\n!src/deep/c.json',
    'src/d*\n!**/y.log',
    '!src/x.log',
    '# a.txt',
    ' t?o.json ',
    '[s-u]wo.*',
    '[^o]*.json',
  ],
  ...['Dockerfile*', '**/deep', '*\n!*.*\n!src\n!to-*\n!w*\n!empty'],
]

const FLAGS = [
  ...[
    'A=given',
    'A=',
    'B=two words',
    'G=other',
    'UID=7',
    'http_proxy=http://p',
    'TARGETARCH=own',
    'BUILDKIT_SANDBOX_HOSTNAME=h',
  ].map((argument) => `--build-arg=${argument}`),
  '--label=k=$A "given"',
  '--build-context=plain:1=docker-image://configured:1',
  '--build-context=s0=docker-image://plain:1',
  '--secret=id=token,src=PROJECT/token',
]

/** Returns the lines of the stages. The last one is called `result`. */
function writeStages(choose: Choices): readonly string[] {
  const count = choose.one([1, 1, 2, 2, 3])
  const lines: string[] = []
  const earlier: string[] = []
  const isChain = choose.oneIn(2)
  for (let index = 0; index < count; index += 1) {
    const isLast = index === count - 1
    const images = ['plain:1', 'plain:1', 'configured:1', '${BASE}', '--platform=$BUILDPLATFORM plain:1', 'triggers:1']
    const base = (isChain ? earlier.at(-1) : undefined) ?? choose.one(isLast ? [...images, 'scratch', 'more'] : images)
    lines.push(`FROM ${base} ${choose.one(['AS', 'as'])} ${isLast ? 'result' : `s${index}`}`)
    const hasShell = base !== 'scratch' && base !== 'more'
    const length = choose.one(isLast ? [0, 5, 7, 8, 9, 10, 11] : [0, 3, 4, 5])
    for (let at = 0; at < length; at += 1)
      lines.push(writeInstruction(choose, { earlier, hasShell, unique: `n${lines.length}` }))
    earlier.push(`s${index}`)
  }
  return lines
}

function writeDockerfile(choose: Choices, hasTarget: boolean): string {
  const text = [
    choose.one(['ARG G=global', 'ARG G=${TARGETOS}-x UID=9', 'ARG G="a b" A=outer', 'ARG G']),
    'ARG BASE=plain:${TAG:-1}',
    ...writeStages(choose),
    ...(hasTarget ? ['FROM missing:1', 'RUN false'] : []),
    '',
  ].join('\n')
  // In a here-document, the escape and the ends of lines are content.
  if (text.includes('<<') || !choose.oneIn(4)) return text
  return choose.one([`\uFEFF${text.replaceAll('\n', '\r\n')}`, `# escape=\`\n${text.replaceAll(/\\(?=[\n/])/g, '`')}`])
}

/** buildx overlooks a line that excludes a directory again after an exception in it, so there is no such line. */
function writeIgnored(choose: Choices): string {
  const groups = choose.some(IGNORED, 3)
  const exception = groups.findIndex((group) => /^src\/d.*\n!/.test(group))
  const isOverlooked = (group: string, at: number): boolean =>
    exception !== -1 && at > exception && /\/d(?:eep\/?|\*)$/m.test(group)
  return groups.filter((group, at) => !isOverlooked(group, at)).join('\n')
}

function change(choose: Choices, { files, flags }: BuildCase): BuildCase {
  const dockerfile = String(files['main/Dockerfile']?.data)
  const changes = choose.one<BuildCase['files'] | undefined>([
    undefined,
    undefined,
    { 'main/a.txt': { data: 'A' }, 'main/src/a.txt': { data: 'INNER' } },
    { 'main/a.txt': { data: 'a', mode: 0o755 }, 'main/src/deep': { mode: 0o711 } },
    { 'main/.npmrc': { data: '' }, 'main/src/new.json': { data: '' }, 'main/zero.json': { data: '0' } },
    { 'main/to-file': { link: 'b.txt' }, 'main/src/up': { link: './a.txt' } },
    { 'main/.dockerignore': { data: choose.one(IGNORED) } },
    { 'more/home/app/own': { data: 'MORE' } },
    { 'main/Dockerfile': { data: dockerfile.replace(/^(?:ENV|USER|WORKDIR|ARG [AB]\b).*[^\\`\r\n]\r?\n/m, '') } },
    { 'main/Dockerfile': { data: dockerfile.replace(/ --ch(?:own|mod)=\S+/, '') } },
  ])
  if (changes !== undefined) return { files: { ...files, ...changes }, flags }
  return { files, flags: [...flags, `--build-arg=${choose.one(['A', 'A', 'B', 'G', 'UID'])}=42`] }
}

/** Returns a build, and the same build after one change. */
export function generateCases(seed: number): readonly BuildCase[] {
  const choose = new Choices(seededRandom(seed))
  const hasTarget = choose.oneIn(6)
  const files: Record<string, ProjectEntry> = {
    ...FILES,
    'main/Dockerfile': { data: writeDockerfile(choose, hasTarget) },
  }
  // BuildKit refuses a directory that a pattern matches, if a link in it leads to a file that was not sent.
  if (/[ "](?:s\?c|src\/\*|\*)[ "]/.test(String(files['main/Dockerfile']?.data))) {
    // Not `a.txt`: BuildKit keeps the old target when `change` makes that `./a.txt`.
    files['main/src/up'] = { link: './a.txt' }
    files['main/src/deep/nowhere'] = { link: '../a.txt' }
  }
  if (choose.oneIn(2)) files['main/.dockerignore'] = { data: writeIgnored(choose) }
  if (choose.oneIn(8)) files['main/Dockerfile.dockerignore'] = { data: choose.one(IGNORED) }
  const flags = ['--build-context=more=PROJECT/more', ...FLAGS.filter(() => choose.oneIn(8))]
  if (hasTarget) flags.push('--target=result')
  return [{ files, flags }, change(choose, { files, flags })]
}
