/** A directory that `--untracked copy` brings into a volume is as usable as it was with Compose. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { TestCluster } from '../kit/cluster.ts'
import { Shell } from '../kit/shell.ts'

const IDLE = 'command: sleep 1d, stop_grace_period: 0s, deploy: { update_config: { monitor: 1ms } }'
const PROJECT = `services:
  root: { build: image, ${IDLE}, volumes: [./server:/server, ./mac:/www/uploads, ./plain:/plain] }
  user: { build: image, ${IDLE}, user: "7:8", volumes: [./own:/www/uploads] }`
const CREATE_FILES = `git init -q; mkdir image
  printf 'FROM base:1\\nRUN mkdir -p /www && chown 33:33 /www' >image/Dockerfile
  for name in server mac plain own; do mkdir -p $name/sub; echo a >$name/sub/key; echo b >$name/tool; done
  ln -s tool server/link; mknod server/device c 1 3; git add server/tool
  chown -hR 991:991 server; chown 0:5 server/tool; chown -R 501:20 mac plain
  chmod 600 */sub/key; chmod 4755 */tool; chmod 2770 */sub; chmod 750 server
  touch -h -d @1000000000 */sub/key */sub */tool server/link`

let cluster: TestCluster
let shell: Shell

before(async () => {
  cluster = await TestCluster.start({ name: 'e2copy', hosts: ['m1'] })
  shell = new Shell(cluster.host('m1'))
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1', cluster.hosts)])
  await shell.run(`echo '${PROJECT}' >compose.yaml\n${CREATE_FILES}`)
})
after(async () => {
  shell[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

const inTask = async (service: string, script: string): Promise<readonly string[]> =>
  (await cluster.host('m1').docker('exec', `${service}.1`, 'sh', '-c', script)).split('\n')

test("a copy keeps its owners, modes and times, and a person's files go to the user who needs them", async () => {
  const plan = await shell.run('essaim stack deploy --untracked copy shop 2>&1')
  assert.match(plan, /the copy of \.\/server keeps its owners: 991:991, 0:5/)
  assert.match(plan, /the copy of \.\/own will belong to 7:8/)
  assert.deepEqual(await inTask('shop_root', 'cd /server; stat -c "%u %a" .; stat -c "%n %u:%g %a %Y" * sub/*'), [
    '991 750',
    'link 991:991 777 1000000000',
    'sub 991:991 2770 1000000000',
    'tool 0:5 755 1000000000',
    'sub/key 991:991 600 1000000000',
  ])
  const describe = (path: string): string => `cd ${path}; stat -c %u:%g .; stat -c "%u:%g %a %Y" sub/key; ls -A | xargs`
  const expect = (owner: string): readonly string[] => [owner, `${owner} 600 1000000000`, 'sub tool']
  assert.deepEqual(await inTask('shop_root', describe('/www/uploads')), expect('33:33'))
  assert.deepEqual(await inTask('shop_root', describe('/plain')), expect('0:0'))
  assert.deepEqual(await inTask('shop_user', describe('/www/uploads')), expect('7:8'))
})

test('a visitor cannot guess the name of the record, and only root can read it', async () => {
  const listed = await inTask('shop_root', 'cd /server/.essaim; stat -c "%n %u %a" *')
  assert.match(listed.join(), /^files-[\w-]{36}\.json 0 600$/)
})
