/** `essaim system check` on this machine, which must be fit, and on a machine that lacks a requirement. */
// Needs: ps xz
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Finding } from '../../../src/machines/preflight/index.ts'

const ROOT = join(import.meta.dirname, '../../..')
const ESSAIM = join(ROOT, 'bin/essaim')

function check(
  command: readonly string[],
  env = process.env,
): { status: number | null; findings: ReadonlyMap<string, Finding> } {
  const [program, ...args] = [...command, ESSAIM, 'system', 'check', '--format', 'json']
  const { status, stdout } = spawnSync(program, args, { encoding: 'utf8', env })
  return { status, findings: new Map((JSON.parse(stdout) as Finding[]).map((each) => [each.name, each])) }
}

test('this machine passes the checks, which leave nothing behind', () => {
  const leftovers = (): string =>
    execFileSync('sh', ['-c', 'ip -o link | grep probe; nft list tables | grep probe; grep probe /proc/mounts; true'], {
      encoding: 'utf8',
    })
  const { status, findings } = check([])
  assert.deepEqual(
    [...findings.values()].filter(({ verdict }) => verdict === 'unfit'),
    [],
  )
  assert.equal(status, 0)
  assert.equal(leftovers(), '')
})

test('missing programs and a used port are reported', () => {
  const directory = mkdtempSync('/tmp/essaim-check-')
  try {
    mkdirSync(join(directory, 'bin'))
    // Provide only the programs that the check itself runs.
    for (const name of [
      'sh',
      'unshare',
      'ip',
      'nft',
      'mount',
      'umount',
      'mktemp',
      'mkdir',
      'rmdir',
      'readlink',
      'true',
      'pgrep',
      'tar',
      'xz',
      'env',
    ]) {
      symlinkSync(
        execFileSync('sh', ['-c', `command -v ${name}`], { encoding: 'utf8' }).trim(),
        join(directory, 'bin', name),
      )
    }
    // Hide the machine's own directories in a temporary mount namespace.
    const script = `mount --bind ${directory}/bin /usr/sbin; ip link set lo up; ${process.execPath} -e 'require("node:net").createServer().listen(7946, "127.0.0.1", () => console.error("up"))' 2>${directory}/up & while ! [ -s ${directory}/up ]; do sleep 0.05; done; PATH=${directory}/bin "$@"; status=$?; kill $!; exit $status`
    const { status, findings } = check([
      'unshare',
      '--net',
      '--mount',
      '--propagation',
      'private',
      'sh',
      '-c',
      script,
      'sh',
    ])
    assert.equal(status, 1)
    assert.deepEqual(
      ['crun or runc', 'conmon', 'port 7946/tcp'].map((name) => findings.get(name)?.verdict),
      ['unfit', 'unfit', 'limited'],
    )
    assert.match(findings.get('conmon')?.remedy ?? '', /apt-get install conmon/)
    assert.equal(findings.get('port 2377/tcp')?.verdict, 'fit')
  } finally {
    rmSync(directory, { recursive: true })
  }
})
