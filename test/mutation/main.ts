/** `npm run mutation` changes the code that decides, one small change at a time, and checks that a unit test fails. */
import { hash } from 'node:crypto'
import { existsSync, globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { ROOT } from '../runner/contract.ts'
import { AREAS, type Area } from './areas.ts'
import { instrumentGuards } from './guards.ts'
import { instrument, type Mutant } from './mutants.ts'
import { MutantTrials, type Verdict } from './trial.ts'

const USAGE = `usage: npm run mutation -- [--minutes N] [--seed N] [--survivors] [${Object.keys(AREAS).join(' | ')}]...`
const OUT = join(ROOT, 'out/mutation')

/** The result of an area for one seed. */
interface Sample {
  /** The hashes of the test files with which the sample was begun. */
  readonly testHashes: readonly string[]
  /** By the key of each mutant. */
  readonly verdicts: Record<string, Verdict>
}

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    minutes: { type: 'string', default: '10' },
    seed: { type: 'string', default: '1' },
    survivors: { type: 'boolean', default: false },
  },
})
const names = positionals.length > 0 ? positionals : Object.keys(AREAS)
const areaMs = (Number(values.minutes) * 60_000) / names.length
if (!(areaMs > 0) || !names.every((name) => Object.hasOwn(AREAS, name))) {
  console.error(USAGE)
  process.exit(2)
}

/** @throws if a pattern matches nothing, because a renamed file would silently leave the sample */
function listFiles(patterns: readonly string[]): readonly string[] {
  return patterns.flatMap((pattern) => {
    const files = globSync(join(ROOT, pattern)).sort()
    if (files.length === 0) throw new Error(`test/mutation/areas.ts: no file matches ${pattern}`)
    return files
  })
}

function shuffle(mutants: readonly Mutant[]): readonly Mutant[] {
  const ranked = mutants.map((mutant) => ({ mutant, rank: hash('sha256', `${values.seed} ${mutant.key}`) }))
  return ranked.sort((a, b) => a.rank.localeCompare(b.rank)).map(({ mutant }) => mutant)
}

function formatScore(verdicts: readonly Verdict[]): string {
  const count = (verdict: Verdict): number => verdicts.filter((each) => each === verdict).length
  const decided = verdicts.length - count('undecided')
  const score = `${count('killed')} of ${decided} killed (${Math.round((100 * count('killed')) / (decided || 1))} %)`
  return `${score}, ${count('survived')} survived, ${count('unreached')} unreached, ${count('undecided')} undecided`
}

const hashFile = (path: string): string => hash('sha256', readFileSync(path))

/** Continues the sample of this seed. Saves it after each mutant, so that an interrupted run keeps it. */
async function sample(name: string, area: Area): Promise<readonly Verdict[]> {
  const file = join(OUT, `${name}-${values.seed}.json`)
  const tests = listFiles(area.tests.map((pattern) => `test/${pattern}.test.ts`))
  const empty: Sample = { testHashes: tests.map(hashFile), verdicts: {} }
  const { testHashes, verdicts: earlier } = existsSync(file)
    ? (JSON.parse(readFileSync(file, 'utf8')) as Sample)
    : empty
  const paths = listFiles(area.sources.map((pattern) => `src/${pattern}`))
  const { sources, mutants } = area.removesGuards ? instrumentGuards(paths) : await instrument(paths)
  // Only a test file that has changed can kill a survivor.
  const changed = tests.filter((path) => !testHashes.includes(hashFile(path)))
  const trials = new MutantTrials(sources, mutants, values.survivors ? changed : tests)
  // A mutant whose line has changed leaves the sample.
  const keys = new Set(mutants.map(({ key }) => key))
  const verdicts = Object.fromEntries(Object.entries(earlier).filter(([key]) => keys.has(key)))
  const isDue = ({ key }: Mutant): boolean =>
    values.survivors ? key in verdicts && verdicts[key] !== 'killed' : !(key in verdicts)
  console.log(`${name}: ${Object.keys(verdicts).length} of ${mutants.length} mutants are in the sample`)
  const endMs = performance.now() + areaMs
  for (const mutant of shuffle(mutants.filter(isDue))) {
    if (performance.now() > endMs) break
    const verdict = trials.run(mutant)
    if (verdict === 'killed' || !values.survivors) verdicts[mutant.key] = verdict
    writeFileSync(file, JSON.stringify({ testHashes, verdicts } satisfies Sample, undefined, 1))
    if (verdict !== 'killed') console.log(`  ${verdicts[mutant.key]!.padEnd(9)} ${mutant.description}`)
  }
  console.log(`${name}: ${formatScore(Object.values(verdicts))}`)
  return Object.values(verdicts)
}

mkdirSync(OUT, { recursive: true })
const all: Verdict[] = []
for (const name of names) all.push(...(await sample(name, AREAS[name]!)))
console.log(`seed ${values.seed}: ${formatScore(all)}`)
