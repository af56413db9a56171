/** A fixed part of the fault sweep. Add a fault here when you fix its bug. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { runCommand } from '../kit/cluster.ts'
import { NEEDS_INJECTOR } from '../kit/faults/index.ts'

const FAULTS = [
  'startup lasting m1 essaimd umount /run/essaimd/mapped/# @2',
  'startup once m1 essaimd open */data/image/records/#.json @0',
  'startup once m1 essaimd open */data/overlay2/layers/#/layer.json @0',
  'startup lasting m1 essaimd read */data/containers/#/container.jsonl @0',
  'manager lasting m1 manager socket 1 @0',
  'run lasting m1 essaimd open */data/former-folders.jsonl @0',
  'run lasting m1 essaimd umount /run/essaimd/netns/# @0',
  'run lasting m1 essaimd sendto @9',
  'run once m1 essaimd execve /usr/bin/conmon * @0',
  'run once m1 essaimd open /run/essaimd/exits/# @0',
  'run once m1 essaimd umount */data/overlay2/containers/#/merged @0',
  'run once m1 essaimd rename */data/overlay2/unfinished/away-# @0',
  'run lasting m1 essaimd setns @4',
  'exec once m1 essaimd unlink /run/essaimd/containers/#/x/#/pid @0',
  'connect lasting m1 essaimd sendto @6',
  'prune once m1 essaimd stat */data/overlay2/containers/# @0',
]

test(
  'failed system calls during the startups, run, exec, connect and prune do no lasting harm',
  NEEDS_INJECTOR,
  async () => {
    const main = join(import.meta.dirname, '../sweep/main.ts')
    const { status, stdout, stderr } = await runCommand(process.execPath, [main, ...FAULTS], { timeoutMs: 540_000 })
    assert.equal(status, 0, `${stdout}${stderr}`)
    assert.match(stdout, new RegExp(`^total: ${FAULTS.length} faults injected`, 'm'))
  },
)
