/** deploy/remove-node.sh removes only the node, even with a wrong argument or with another node on the machine. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, test } from 'node:test'

const SCRIPT = join(import.meta.dirname, '../../../deploy/remove-node.sh')
const OWN = 'a'.repeat(64)
const FOREIGN = 'b'.repeat(64)

let directory: string
beforeEach(() => {
  // The name contains a space and a special character of regular expressions.
  directory = join(mkdtempSync('/tmp/essaim-remove-'), 'a node+')
  for (const path of [`data/containers/${OWN}`, 'data/volumes/bound/_data', 'run/containers', 'host/disk'])
    mkdirSync(join(directory, path), { recursive: true })
  writeFileSync(join(directory, 'data/engine-id'), 'x')
  writeFileSync(join(directory, 'host/file'), 'precious')
})
afterEach(() => rmSync(join(directory, '..'), { recursive: true }))

/**
 * Runs a script in new namespaces, so that a bug cannot harm this machine's processes, mounts or links. Where a refusal
 * is expected, files are protected too.
 */
function inside(script: string, ...args: readonly string[]): { status: number | null; output: string } {
  const shell = `set -e; cd "$0"; remove() { ${SCRIPT} --data-root "$PWD/data" --exec-root "$PWD/run" --cgroup-parent /essaim-remove-none --pidfile "$PWD/pid" "$@"; }; ${script}`
  const { status, stdout, stderr } = spawnSync(
    'unshare',
    [
      '--mount',
      '--propagation',
      'private',
      '--net',
      '--pid',
      '--fork',
      '--mount-proc',
      'sh',
      '-c',
      shell,
      directory,
      ...args,
    ],
    { encoding: 'utf8', timeout: 60_000 },
  )
  return { status, output: stdout + stderr }
}

for (const [sentence, args] of [
  ['an empty directory', ['--data', '--data-root', '']],
  ['the root as data', ['--data', '--data-root', '/']],
  ['a directory of the machine', ['--data-root', '/essaim-remove-none']],
  ['a way back to the root', ['--exec-root', '/tmp/..']],
  ['an option in place of a directory', ['--data-root', '--data']],
  ['a directory that no node had', ['--data', '--data-root', '/tmp/essaim-remove-none/..']],
] as const) {
  test(`${sentence} is refused before anything is done`, () => {
    const { status, output } = inside('mount -o remount,bind,ro /; sleep 1000 & remove "$@"', ...args)
    assert.equal(status, 1)
    assert.match(output, /^remove-node\.sh: /)
    assert.ok(existsSync(join(directory, 'data/containers', OWN)))
  })
}

test('a node whose daemon runs is left alone', () => {
  const { status, output } = inside('sh -c "sleep 1000; : essaimd" & echo $! >pid; remove --data')
  assert.equal(status, 1)
  assert.match(output, /essaimd is running \(process \d+\): stop it first/)
  assert.ok(existsSync(join(directory, 'data/engine-id')))
})

test('kills its own containers in any cgroup parent, and not those of another engine', () => {
  const parent = `essaim-remove-${process.pid}`
  const { status, output } = inside(
    `for id in ${OWN} ${FOREIGN}; do
      mkdir -p /sys/fs/cgroup/pids/${parent}/$id
      sleep 1000 & echo $! >$id; echo $! >/sys/fs/cgroup/pids/${parent}/$id/cgroup.procs
    done
    remove --cgroup-parent /${parent}
    for id in ${OWN} ${FOREIGN}; do ! grep -q '^State:.[SR]' /proc/$(cat $id)/status || echo $id lives; done
    kill -9 $(cat ${FOREIGN}); wait; rmdir /sys/fs/cgroup/pids/${parent}/${FOREIGN} /sys/fs/cgroup/pids/${parent}`,
  )
  assert.deepEqual(output.match(/^.* lives$/gm), [`${FOREIGN} lives`])
  assert.equal(status, 0, output)
})

test('mounts and files in the source directory of a volume are preserved', () => {
  symlinkSync('data', join(directory, 'link'))
  const { status, output } = inside(
    `mount --bind host host; mount --make-shared host; mount -t tmpfs disk host/disk; touch host/disk/file
    mount --rbind host data/volumes/bound/_data
    remove --data --data-root "$PWD/link"
    ls host/disk; grep -c /data/ /proc/self/mountinfo || true`,
  )
  assert.equal(output, 'file\n0\n')
  assert.equal(status, 0)
  assert.equal(readFileSync(join(realpathSync(directory), 'host/file'), 'utf8'), 'precious')
  assert.ok(!existsSync(join(directory, 'data')))
})

test("removes only its own rules from the host's firewalls", () => {
  const programs = ['iptables-nft', 'ip6tables-nft', 'iptables-legacy', 'ip6tables-legacy']
  const filled = programs.map(
    (program) =>
      `${program} -P FORWARD DROP; ${program} -N ESSAIM-FORWARD; ${program} -A ESSAIM-FORWARD -o essaim0 -j ACCEPT; ${program} -A FORWARD -i lo -j ACCEPT; ${program} -A FORWARD -j ESSAIM-FORWARD`,
  )
  const { status, output } = inside(
    `${filled.join('; ')}; remove; ${programs.map((program) => `${program} -S 2>/dev/null`).join('; ')}`,
  )
  assert.equal(
    output,
    '-P INPUT ACCEPT\n-P FORWARD DROP\n-P OUTPUT ACCEPT\n-A FORWARD -i lo -j ACCEPT\n'.repeat(programs.length),
  )
  assert.equal(status, 0, output)
})
