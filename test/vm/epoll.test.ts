/**
 * Attacks a limit of the whole kernel, so it runs only in the virtual machine:
 * `npm run test:vm -- test/vm/epoll.test.ts`.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { test } from 'node:test'
import { AttackedHost } from '../escape/attacked-host.ts'

assert.match(readFileSync('/proc/cmdline', 'utf8'), / checkout=/, 'this is not the virtual machine of main.ts')

/** A small limit saves time and memory. The container asks for twice as many watches. */
const LIMIT = 20_000

test('root in a container cannot use up the epoll watches of essaimd', async (t) => {
  writeFileSync('/proc/sys/fs/epoll/max_user_watches', String(LIMIT))
  const host = new AttackedHost('e')
  // essaimd must run in the first network namespace, as on a real machine.
  const namespace = `/run/netns/${host.machine.name}`
  execFileSync('umount', [namespace])
  execFileSync('mount', ['--bind', '/proc/1/ns/net', namespace])
  t.after(() => host.remove())
  await host.start()
  // Each of 200 epoll instances (epoll_create1) watches (epoll_ctl) 200 event counters (eventfd2). The loop goes on, to
  // take the watches that essaimd gives back.
  await host.afterPerl(`@polls = map { syscall(291, 0) } 1..200; @files = map { syscall(290, 0, 0) } 1..200;
    $event = pack("LQ", 1, 0); sub take { for $poll (@polls) { syscall(233, $poll, 1, $_, $event) for @files } }
    take; unless (fork) { take while 1 }`)
  assert.equal((await host.run('echo served')).output, 'served\n')
})
