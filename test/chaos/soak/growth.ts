/** Measures what each machine holds while it grows old, and checks that it levels off. */
import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { basename, join } from 'node:path'
import { runCommand } from '../../kit/cluster.ts'
import { usageOf } from '../leaks.ts'
import { DAEMON, MANAGER, type Machine } from '../machine.ts'

/** The application's data grows throughout the run. Its restore points, which are there too, level off after a day. */
const APPLICATION_DATA = ['volumes']

/** The last third of a run may exceed the middle third by this share, plus the figure's `slack`. */
const TOLERANCE = 0.1

/** `slack` covers the noise of small figures. */
const FIGURES = {
  'essaimd, MB': { slack: 0 },
  'manager, MB': { slack: 0 },
  'open files': { slack: 5 },
  'files on disk': { slack: 0 },
  'disk, MB': { slack: 0 },
  'disk without images, MB': { slack: 2 },
} as const

type Figure = keyof typeof FIGURES
type Sample = Readonly<Record<Figure, number>>

/** Images are most of the disk, and would hide a slow leak elsewhere. */
const IMAGES = ['content', 'overlay2']

/** Returns the total of `du`. Files may disappear while it runs, so its status is not checked. */
async function measureDisk(machine: Machine, flag: string, excluded: readonly string[]): Promise<number> {
  const exclusions = excluded.map((name) => `--exclude=${machine.files}/${name}`)
  const { stdout } = await runCommand('du', ['--summarize', '--one-file-system', flag, ...exclusions, machine.files])
  return Number.parseInt(stdout)
}

/** Returns the kilobytes of each entry of the data root, except for images and the application's data. */
async function measureEntries({ files }: Machine): Promise<ReadonlyMap<string, number>> {
  const names = readdirSync(files).filter((name) => ![...APPLICATION_DATA, ...IMAGES].includes(name))
  const paths = names.map((name) => join(files, name))
  const { stdout } = await runCommand('du', ['--summarize', '--one-file-system', '-k', ...paths])
  const lines = stdout.matchAll(/^(\d+)\t(.+)$/gm)
  return new Map(lines.map(([, kilobytes, path = '']) => [basename(path), Number(kilobytes)]))
}

function median(values: readonly number[]): number {
  const middle = values.toSorted((a, b) => a - b)[values.length >> 1]
  assert(middle !== undefined, 'the run was too short to measure its growth')
  return middle
}

/** The medians of the first, the middle and the last third of a run. */
type Thirds = readonly [number, number, number]

function toThirds(values: readonly number[]): Thirds {
  const length = values.length / 3
  const third = (index: number): number => median(values.slice(index * length, (index + 1) * length))
  return [third(0), third(1), third(2)]
}

export class Growth {
  readonly #samples: Map<Machine, Sample[]>
  /** Samples of the elder's data root. They show which part of Essaim makes its disk grow. */
  readonly #entrySamples: ReadonlyMap<string, number>[] = []
  readonly #elder: Machine
  /** The pids of the elder's essaimd and manager at the first sample. */
  #elderPids: readonly number[] | undefined

  /** @param elder the machine whose processes live through the whole run */
  constructor(machines: readonly Machine[], elder: Machine) {
    this.#samples = new Map(machines.map((machine) => [machine, []]))
    this.#elder = elder
  }

  /**
   * Call this while there are no faults. Returns a line about the elder.
   * @throws if a process of the elder has been replaced, because that would hide a leak
   */
  async measure(): Promise<string> {
    const pids = [DAEMON, MANAGER].flatMap((program) => this.#elder.processes(program))
    this.#elderPids ??= pids
    assert(
      this.#elderPids.every((pid) => pids.includes(pid)),
      `a process of ${this.#elder.name} has ended, although no fault has killed it`,
    )
    for (const [machine, samples] of this.#samples) {
      const essaimd = usageOf(machine, DAEMON)
      const manager = usageOf(machine, MANAGER)
      samples.push({
        'essaimd, MB': essaimd.megabytes,
        'manager, MB': manager.megabytes,
        'open files': essaimd.descriptors + manager.descriptors,
        'files on disk': await measureDisk(machine, '--inodes', APPLICATION_DATA),
        'disk, MB': await measureDisk(machine, '-m', APPLICATION_DATA),
        'disk without images, MB': await measureDisk(machine, '-m', [...APPLICATION_DATA, ...IMAGES]),
      })
    }
    this.#entrySamples.push(await measureEntries(this.#elder))
    return `${this.#elder.name} holds ${JSON.stringify(this.#samples.get(this.#elder)?.at(-1))}`
  }

  /** Returns a line for each machine and figure, and for each entry of the elder's data root, with its `Thirds`. */
  report(): readonly string[] {
    const figures = this.#listTrends().map(
      ({ machine, figure, thirds }) => `${machine.name}: ${figure}: ${thirds.join(', ')}`,
    )
    const names = new Set(this.#entrySamples.flatMap((sample) => [...sample.keys()]))
    const entries = [...names].map((name) => {
      const thirds = toThirds(this.#entrySamples.map((sample) => sample.get(name) ?? 0))
      return `${this.#elder.name}: ${name}, kB: ${thirds.join(', ')}`
    })
    return [...figures, ...entries]
  }

  /**
   * The first third fills the caches and reaches the limits. The other machines change their roles and restart their
   * processes, so only the elder's figures can be compared.
   * @throws if one of them still grows afterwards
   */
  assertLevel(): void {
    const growing = this.#listTrends().filter(
      ({ machine, figure, thirds: [, middle, last] }) =>
        machine === this.#elder && last > middle * (1 + TOLERANCE) + FIGURES[figure].slack,
    )
    assert(growing.length === 0, `${this.#elder.name} still grows: ${growing.map(({ figure }) => figure).join('; ')}`)
  }

  #listTrends(): readonly { machine: Machine; figure: Figure; thirds: Thirds }[] {
    return [...this.#samples].flatMap(([machine, samples]) =>
      (Object.keys(FIGURES) as Figure[]).map((figure) => {
        const thirds = toThirds(samples.map((sample) => sample[figure]))
        return { machine, figure, thirds }
      }),
    )
  }
}
