import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import type { TestCluster } from '../kit/cluster.ts'
import { surviveOrdeal } from './ordeal.ts'

/** Requests a page as a browser does, through the published port. */
function browse(cluster: TestCluster, path: string, ...options: readonly string[]): Promise<string> {
  const { address, host } = cluster.host('m1')
  const jar = join(host.stateDir, 'cookies')
  return cluster.curl(
    `http://${address}:8080/${path}`,
    '--fail',
    '--max-time',
    '30',
    '--cookie',
    jar,
    '--cookie-jar',
    jar,
    ...options,
  )
}

const SITE = 'weblog_title=Shop&user_name=me&admin_password=pw&admin_password2=pw&pw_weak=1&admin_email=me@example.com'

test('WordPress with MariaDB keeps every comment during an update, a drain and the loss of all nodes', () =>
  surviveOrdeal({
    file: 'wordpress.yaml',
    images: ['mariadb', 'wordpress'],
    secrets: ['wordpress_password'],
    services: { db: 1, wordpress: 1 },
    async prepare(cluster) {
      await browse(cluster, 'wp-admin/install.php?step=2', '--data', SITE)
      assert.match(await browse(cluster, 'wp-login.php', '--include', '--data', 'log=me&pwd=pw'), /wordpress_logged_in/)
    },
    async write(cluster, number) {
      const response = await browse(
        cluster,
        'wp-comments-post.php',
        '--include',
        '--data',
        `comment_post_ID=1&comment=order${number}`,
      )
      assert.match(response, /^Location: .*#comment-\d+/m)
    },
    read: async (cluster) =>
      Array.from((await browse(cluster, '?p=1', '--location')).matchAll(/order(\d+)</g), ([, number]) =>
        Number(number),
      ),
  }))
