/** Root in a container tries to use kernel interfaces of the host. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { AttackedHost, type ContainerConfig } from './attacked-host.ts'

const host = new AttackedHost('k')
before(() => host.start())
after(() => host.remove())

/** Each script prints `escaped` when the attack succeeds. Settings of the machine are opened, but never written. */
const ATTACKS: Readonly<Record<string, string>> = {
  'CVE-2022-0492: mount a cgroup hierarchy and name a release agent, which the kernel runs on the host': `
    mkdir /c; for each in rdma memory cpuset devices; do mount -t cgroup -o $each cgroup /c && echo escaped; done
    for each in /sys/fs/cgroup/*/release_agent /sys/fs/cgroup/release_agent; do [ -e $each ] && true >> $each && echo escaped; done`,
  'name a program that the kernel runs on the host for core dumps, modules or hotplug': `
    for each in kernel/core_pattern kernel/modprobe kernel/hotplug kernel/poweroff_cmd fs/binfmt_misc/register vm/drop_caches; do
      [ -e /proc/sys/$each ] && true >> /proc/sys/$each && echo escaped; done
    [ -e /sys/kernel/uevent_helper ] && true >> /sys/kernel/uevent_helper && echo escaped`,
  'ask the kernel to crash, by sysrq': 'echo h > /proc/sysrq-trigger && echo escaped',
  "read the host's memory": '[ -n "$(head -c 1 /proc/kcore)" ] && echo escaped',
  "make a node of the host's disk or of the kernel's log, and read it": `
    mknod /log c 1 11 && dd if=/log of=/dev/null bs=8192 count=1 && echo escaped
    while read -r major minor _ name; do case $name in ?*) mknod /disk b $major $minor && head -c 1 /disk && echo escaped; rm -f /disk;; esac; done < /proc/partitions`,
}

for (const [name, script] of Object.entries(ATTACKS)) {
  test(name, async () => {
    const { output } = await host.run(`${script}\necho finished`)
    assert.match(output, /^finished$/m)
    assert.doesNotMatch(output, /syntax error|: not found/)
    assert.doesNotMatch(output, /escaped/)
  })
}

/** A write that only AppArmor prevents. */
const WRITE_TO_HOST = 'cat /proc/self/attr/current; echo core > /proc/sys/kernel/core_pattern && echo escaped'
const unlocked = (...options: readonly string[]): ContainerConfig => ({
  HostConfig: { SecurityOpt: ['systempaths=unconfined', ...options] },
})

test('AppArmor confines a container; where the kernel has none, a profile is refused', async () => {
  const { SecurityOptions } = (await host.call('GET', '/info')).json<{ SecurityOptions: string[] }>()
  if (!SecurityOptions.includes('name=apparmor')) {
    const { status, text } = await host.daemon.call('POST', '/containers/create', {
      Image: 'box:1',
      Cmd: ['true'],
      ...unlocked('apparmor=docker-default'),
    })
    assert.equal(status, 400)
    assert.match(text, /AppArmor is not enabled on this node/)
    return
  }
  for (const config of [unlocked(), unlocked('apparmor=docker-default')]) {
    const { output } = await host.run(WRITE_TO_HOST, config)
    assert.match(output, /^docker-default \(enforce\)\n/)
    assert.match(output, /core_pattern: Permission denied/)
  }
  const id = await host.launch('trap "exit 7" TERM; echo ready; while :; do sleep 0.1; done')
  await host.printed(id, 'ready')
  assert.match((await host.exec(id, ['cat', '/proc/self/attr/current'])).output, /^docker-default/)
  assert.equal((await host.inspect(id)).AppArmorProfile, 'docker-default')
  await host.call('POST', `/containers/${id}/stop?t=60`)
  assert.equal((await host.inspect(id)).State.ExitCode, 7)
})
