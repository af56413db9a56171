/** What a process sees in its container is what it sees with dockerd and runc. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { DOCKER_20_10, TestCluster, eventually, runCommand, type TestHost } from '../kit/cluster.ts'
import { buildImage } from './images.ts'

let cluster: TestCluster
let host: TestHost
let sockets: { readonly essaim: string; readonly docker: string }

before(async () => {
  cluster = await TestCluster.start({ name: 'apins', hosts: ['m1'] })
  host = cluster.host('m1')
  const directory = join(host.host.stateDir, 'docker')
  sockets = { essaim: host.socket, docker: `${directory}.sock` }
  const paths = ['--data-root', directory, '--exec-root', '/run/docker', '--host', `unix://${sockets.docker}`]
  const flags = ['--bridge', 'none', '--iptables=false', '--cgroup-parent', `${host.host.cgroup}/docker`]
  host.host.spawn(['/usr/sbin/dockerd', ...paths, ...flags], { logFile: `${directory}.log` })
  const archive = await buildImage('sshd')
  for (const socket of Object.values(sockets))
    await eventually('the image', () => docker(socket, 'load', '--input', archive))
})
after(async () => cluster[Symbol.asyncDispose]())

async function docker(socket: string, ...args: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await runCommand(DOCKER_20_10, ['-H', `unix://${socket}`, ...args])
  assert.equal(status, 0, stderr)
  return stdout
}

/** Prints one fact per line. */
const SURVEY = String.raw`
env | sed 's/^/env /'
echo "id $(id) umask $(umask) directory $PWD"
# The shell reads this itself, because it blocks signals while it starts or awaits another process.
read -rd '' status </proc/$$/status
echo "$status" | grep -E '^(Sig(Blk|Ign)|Cap|NoNewPrivs|Seccomp:|Groups)'
tr -s ' ' </proc/$$/limits
echo "descriptors $(ls /proc/self/fd | xargs)"
echo "session $(cut -d ' ' -f 5,6 /proc/$$/stat | sed "s/\b$$\b/own/g")"
awk '$5 !~ "^/sys/fs/cgroup/" { for (at = 7; $at != "-"; at++); print "mount", $5, $6, $(at + 1) }' /proc/self/mountinfo
stat -c 'file %n %F %a %u:%g %t,%T' / /.dockerenv /dev /dev/* /dev/pts/ptmx /etc/{hosts,hostname,resolv.conf,mtab} /run/sshd /tmp /new /new/* 2>/dev/null
df --output=target,size /dev /dev/shm | tr -s ' '
grep . /proc/sys/net/ipv4/{ip_unprivileged_port_start,ping_group_range} /etc/hostname
`

const CASES: Readonly<Record<string, readonly string[]>> = {
  'default settings': [],
  'another user and a terminal': ['--user', 'sshd', '--group-add', '50', '--tty', '--workdir', '/new/work'],
  'tmpfs mounts': [
    '--tmpfs',
    '/var/run/sshd',
    '--tmpfs',
    '/new/a',
    '--mount',
    'type=tmpfs,target=/tmp',
    '--tmpfs',
    '/new/b:mode=700,exec',
  ],
  'a read-only root and volumes': ['--read-only', '--volume', '/run/sshd', '--volume', '/new/data', '--user', '7:8'],
  'limits and fewer privileges': [
    // Not `nofile`: during an exec, the Go runtime of runc sometimes raises its soft limit to the hard one.
    '--ulimit',
    'locks=100:200',
    '--cap-drop',
    'ALL',
    '--security-opt',
    'no-new-privileges',
    '--shm-size',
    '8m',
  ],
}

/** Facts in which crun differs from runc. docs/reference/compatibility.md lists them. */
const INTENDED: readonly RegExp[] = [
  /mount \/(proc\/|dev\/console)/,
  /file \/(dev\/core|dev\/null|new) /,
  /^exec: session/,
]

for (const [name, flags] of Object.entries(CASES)) {
  test(`the first process and an exec see the same as with dockerd, with ${name}`, async () => {
    const [ours, theirs] = await Promise.all(
      Object.values(sockets).map(async (socket) => {
        const common = ['--network', 'none', '--hostname', 'box', ...flags, 'sshd']
        const first = await docker(socket, 'run', '--rm', ...common, 'bash', '-c', SURVEY)
        const id = (await docker(socket, 'run', '--detach', ...common, 'sleep', '600')).trim()
        const exec = await docker(socket, 'exec', id, 'bash', '-c', SURVEY)
        await docker(socket, 'rm', '--force', id)
        const lines = [...first.split(/\r?\n/), ...exec.split('\n').map((line) => `exec: ${line}`)]
        return new Set(lines.filter((line) => !INTENDED.some((pattern) => pattern.test(line))))
      }),
    )
    assert.ok(ours && theirs && ours.size > 100)
    assert.deepEqual(
      { ours: [...ours.difference(theirs)], theirs: [...theirs.difference(ours)] },
      { ours: [], theirs: [] },
    )
  })
}

test('the first process and an exec get the soft and the hard limit for open files', async () => {
  const common = ['--network', 'none', '--ulimit', 'nofile=100:200', 'sshd']
  const limits = ['bash', '-c', 'echo $(ulimit -Sn) $(ulimit -Hn)']
  assert.equal(await host.docker('run', '--rm', ...common, ...limits), '100 200')
  const id = await host.docker('run', '--detach', ...common, 'sleep', '600')
  assert.equal(await host.docker('exec', id, ...limits), '100 200')
  await host.docker('rm', '--force', id)
})

test('sshd accepts a tmpfs at /run/sshd, and a tmpfs at a new directory stays open to all after a restart', async () => {
  await host.docker(
    'run',
    '--network',
    'none',
    '--rm',
    '--tmpfs',
    '/run/sshd',
    'sshd',
    'sh',
    '-c',
    'ssh-keygen -qN "" -t ed25519 -f /etc/ssh/ssh_host_ed25519_key && /usr/sbin/sshd -t',
  )
  await host.docker(
    'run',
    '--network',
    'none',
    '--name',
    'twice',
    '--tmpfs',
    '/new',
    'sshd',
    'stat',
    '-c',
    '%a',
    '/new',
  )
  assert.equal(await host.docker('start', '--attach', 'twice'), '1777')
})

test('a health check that exceeds its timeout leaves neither processes nor zombies', async () => {
  const check = [
    '--health-cmd',
    'busybox setsid sleep 500 | timeout 500 sleep 500',
    '--health-timeout',
    '1s',
    '--health-interval',
    '100ms',
  ]
  await host.docker('run', '--network', 'none', '--detach', '--name', 'slow', ...check, 'sshd', 'sleep', '600')
  await host.docker('exec', '--detach', 'slow', 'sleep', '700')
  await eventually(
    'five failed checks',
    async () => Number(await host.docker('inspect', '-f', '{{.State.Health.FailingStreak}}', 'slow')) >= 5,
  )
  const processes = await host.docker('exec', 'slow', 'ps')
  assert.match(processes, /sleep 700/)
  // The heading, the two sleeps, `ps`, and the four processes of a check that runs now.
  assert.ok(processes.split('\n').length <= 8, processes)
})
