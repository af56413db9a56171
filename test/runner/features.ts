/**
 * Sorts the test files into features by words in their paths, so a new file needs no entry. A file can belong to
 * several features. `npm test -- --list NAME` prints the files of one.
 */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from './contract.ts'

/** Each word is a regular expression for the beginning of a word in the path. */
const WORDS = {
  services:
    'service orchestrat schedul placement constraint automation rolling deploy(?!er) forecast bad-specs memory pressure ' +
    'packing scale job same-as-swarm public-reports manager/control worker executor updates-page',
  stacks: 'stack replicas?\\b run-clients git compose release deploy(?!er) data-from',
  nodes:
    'raft store membership ca/ certificates root-rotation peer rpc dispatcher composition swarm node failover failure ' +
    'manager(?!/) integration/manager/(?!acme) linearizable two-of-five reboot restart chaos hostile-clients disk leader',
  networks: 'network overlay allocator ipam port dns wireguard firewall public-cloud global-plugin',
  volumes: 'volume replicat database move set-back cluster-disk received-snapshots stack-edits apps patroni data-from',
  backups: 'backup recover pgbackrest',
  http: 'http(?!2) ingress acme idle-services',
  users: 'user(?!ns) access deployer audit authorisation revocation planted-secrets',
  dashboard: 'dashboard',
  monitoring: 'history log metrics alert problem incident event status figures',
  containers: 'container engine runtime escape daemon/ unit/api unit/shared/base races device terminal plugin clients',
  images: 'image build registry dockerfile dockerignore',
  cli: 'cli\\b command own-routes',
  install: 'install package quickstart preflight machine previous-build versions releases upgrade migrate',
}

export const FEATURES: readonly string[] = Object.keys(WORDS)

/** The other directories need a virtual machine, another system or Traefik, and have commands of their own. */
const DIRECTORIES = 'unit,scenarios,compliance,integration,escape,e2e,apps,chaos,long'

/** Has one case of each feature that `npm test` would otherwise not run on a cluster. */
const TOUR = 'test/e2e/tour.test.ts'

const PATTERNS = new Map(
  Object.entries(WORDS).map(([feature, words]) => [feature, new RegExp(`[/-](${words.replaceAll(' ', '|')})`)]),
)

/** Returns the features of a test, a source file or a page. The path is relative to the checkout. */
export function findFeatures(path: string): readonly string[] {
  return FEATURES.filter((feature) => PATTERNS.get(feature)?.test(`/${path}`))
}

export function listFiles(feature: string): readonly string[] {
  const pattern = PATTERNS.get(feature)
  if (pattern === undefined) throw new Error(`"${feature}" is neither a part nor a feature: ${FEATURES.join(', ')}`)
  const isInTour = readFileSync(join(ROOT, TOUR), 'utf8').includes(`test('${feature}: `)
  const all = globSync(`test/{${DIRECTORIES}}/**/*.test.ts`, { cwd: ROOT })
  return all.filter((file) => pattern.test(file) || (file === TOUR && isInTour)).sort()
}
