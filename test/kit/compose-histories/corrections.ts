/**
 * Generates first deployments with a mistake in the file, which the user then corrects. Only Essaim gets the wrong
 * file, so Compose shows what the right one does on a fresh machine.
 */
import { seededRandom } from '../../../src/shared/base/random.ts'
import { generateRound, type Project, type Round } from './generate.ts'

/** What a version of the file has besides the generated keys. */
export interface Variant {
  /** Keys of the first server. */
  readonly web?: object
  /** The network `default`. */
  readonly network?: object
  /** A volume that the first server mounts at `DEVICE_PATH`. */
  readonly volume?: object
}

interface Pair {
  readonly wrong: Variant
  readonly right?: Variant
  /** The release would need minutes to fail, so the user always interrupts it. */
  readonly hangs?: boolean
}

export const DEVICE_PATH = '/srv/device'
/** Matches the subnets that the files name. */
export const SUBNET_PATTERN = '10\\.20[01]\\.[0-9]*\\.'

/** For a mistake that only the real application would notice. */
const CRASH = { command: ['sh', '-c', 'exit 1'] }

const toRoute = (host: string, port: number): object => ({
  deploy: {
    labels: {
      [`traefik.http.routers.${host}.rule`]: `Host(\`${host}.test\`)`,
      [`traefik.http.services.${host}.loadbalancer.server.port`]: String(port),
    },
  },
})
const toDevice = (device: string, o = 'bind'): object => ({ driver_opts: { type: 'none', o, device } })
const toSubnet = (subnet: string): object => ({ ipam: { config: [{ subnet }] } })

const PAIRS = {
  'port of a route': ({ name }) => ({
    wrong: { web: toRoute(name, 80) },
    right: { web: toRoute(name, 8080) },
    hangs: true,
  }),
  'missing device': () => ({ wrong: { volume: toDevice('/mnt/missing') }, right: { volume: toDevice('/mnt') } }),
  subnet: () => ({
    wrong: { web: CRASH, network: toSubnet('10.200.1.0/24') },
    right: { network: toSubnet('10.201.1.0/24') },
  }),
  internal: () => ({
    wrong: { web: CRASH, network: { ...toSubnet('10.200.2.0/24'), internal: true } },
    right: { network: toSubnet('10.200.2.0/24') },
  }),
  'needless device': () => ({ wrong: { volume: toDevice('/mnt/missing') }, right: { volume: {} } }),
  'forgotten device': () => ({ wrong: { web: CRASH, volume: {} }, right: { volume: toDevice('/mnt') } }),
  'other device': () => ({
    wrong: { web: CRASH, volume: toDevice('/usr/share', 'bind,ro') },
    right: { volume: toDevice('/mnt') },
  }),
  'needless subnet': () => ({ wrong: { web: CRASH, network: toSubnet('10.200.3.0/24') } }),
  'driver of a volume': () => ({ wrong: { volume: { driver: 'locale' } }, right: { volume: {} }, hangs: true }),
  mode: () => ({ wrong: { web: { ...CRASH, deploy: { mode: 'global' }, container_name: undefined } } }),
  domain: ({ name }) => ({
    wrong: { web: { ...CRASH, ...toRoute(`${name}-typo`, 8080) } },
    right: { web: toRoute(name, 8080) },
  }),
  'target of a port': ({ port }) => ({ wrong: { web: { ports: [`${port}:80`] } }, hangs: true }),
  command: () => ({ wrong: { web: { command: ['/no-such-program'] } } }),
  user: () => ({ wrong: { web: { user: 'nobody-here' } } }),
  'health check': () => ({ wrong: { web: { healthcheck: { test: 'exit 1', interval: '3s' } } }, hangs: true }),
  constraint: () => ({
    wrong: { web: { deploy: { placement: { constraints: ['node.labels.typo == 1'] } } } },
    hangs: true,
  }),
} satisfies Record<string, (project: Project) => Pair>

export type Mistake = keyof typeof PAIRS
export const MISTAKES = Object.keys(PAIRS) as readonly Mistake[]

export interface Correction {
  readonly mistake: Mistake
  readonly isInterrupted: boolean
}

export function findVariant(project: Project, version: 'wrong' | 'right'): Variant {
  if (project.correction === undefined) return {}
  const pair: Pair = PAIRS[project.correction.mistake](project)
  return pair[version] ?? {}
}

/** Returns a round with one project for each mistake. */
export function generateCorrections(seed: number, mistakes: readonly Mistake[]): Round {
  const random = seededRandom(seed)
  const projects = generateRound(seed, mistakes.length).projects.map((project, index): Project => {
    const mistake = mistakes[index]!
    const { hangs = false }: Pair = PAIRS[mistake](project)
    const [first, ...others] = project.servers
    // With a health check, no port is awaited. The volume shows whether the correction keeps data.
    const web = {
      ...first,
      health: 'none',
      storage: [...new Set([...first.storage, 'named volume' as const])],
    } as const
    const correction = { mistake, isInterrupted: hangs || random.below(3) === 0 }
    // On an internal network, these could not report their runs.
    const oneShots = mistake === 'internal' ? [] : project.oneShots
    return { ...project, servers: [web, ...others], oneShots, correction }
  })
  return { projects, steps: [projects.map(() => ({ kind: 'first deployment' }))] }
}
