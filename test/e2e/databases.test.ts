/** PostgreSQL and MariaDB keep every acknowledged row. test/long/databases.test.ts repeats this twenty times. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { ROOT } from '../kit/cluster.ts'
import { testPlannedChanges } from '../kit/database-rounds.ts'
import { commandsOf } from '../kit/page.ts'
import { Shell } from '../kit/shell.ts'
import { runningTask } from '../kit/volumes.ts'

const scene = testPlannedChanges({ name: 'e2db', rounds: 1 })

test('the database of docs/guides/databases.md is deployed, and finds its table after its stack was removed', async () => {
  const { cluster, manager } = scene()
  const page = join(ROOT, 'docs/guides/databases.md')
  using shell = new Shell(manager)
  shell.write('compose.yaml', /```yaml\n([^]*?)```/.exec(readFileSync(page, 'utf8'))?.[1] ?? '')
  const commands =
    commandsOf(page)
      .get('Deploy it')
      ?.filter((line) => /\b(docker|essaim) /.test(line)) ?? []
  const query = async (sql: string): Promise<string> => {
    const { host, container } = await runningTask(cluster, manager, 'shop_db')
    return await host.docker('exec', container, 'psql', '-U', 'postgres', '-Atc', sql)
  }
  assert.match(await shell.run(commands.join('\n')), /^shop_db +local .* shop_db\.1 /m)
  await query('create table orders as select 42')
  await shell.run(`essaim stack rm --detach=false shop\n${commands.slice(1).join('\n')}`)
  assert.equal(await query('select * from orders'), '42')
})
