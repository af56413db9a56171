/**
 * Real applications for tests, under the names that they have on Docker Hub.
 *
 *     await loadImages(cluster.hosts, 'postgres')
 *     await manager.docker('service', 'create', '--env', 'POSTGRES_PASSWORD=secret', 'postgres:15')
 *
 * The images are built from Debian's packages at their first use, and kept outside the checkout (`build-image.sh`).
 * `images/NAME/recipe.sh` lists the tags of each.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { runCommand, type TestHost } from '../kit/cluster.ts'

export type AppImage =
  | 'postgres'
  | 'postgres-next'
  | 'mariadb'
  | 'wordpress'
  | 'wordpress-next'
  | 'django'
  | 'nginx'
  | 'php'
  | 'node'
  | 'java'
  | 'rails'
  | 'etcd'
  | 'redis'
  | 'rabbitmq'
  | 'prometheus'
  | 'node-exporter'
  | 'rsync-next'
  | 'sshd'
  | 'keepalived'
  | 'postgres-tools'

/** Includes the wait for the builds of other tests. */
const BUILD_TIMEOUT_MS = 600_000

/**
 * Returns the path of an archive for `docker load`. The first build needs Debian's mirror, which a test in its own
 * network namespace cannot reach: `scripts/install-test-packages.sh` builds the images before.
 */
export async function buildImage(name: AppImage): Promise<string> {
  const built = await runCommand(join(import.meta.dirname, 'build-image.sh'), [name], { timeoutMs: BUILD_TIMEOUT_MS })
  assert.equal(built.status, 0, `cannot build the image; run test/apps/build-image.sh ${name}\n${built.stderr}`)
  return built.stdout.trim()
}

/** Loads the images on each of the hosts. */
export async function loadImages(hosts: readonly TestHost[], ...names: readonly AppImage[]): Promise<void> {
  for (const name of names) {
    const archive = await buildImage(name)
    await Promise.all(hosts.map((host) => host.docker('load', '--input', archive)))
  }
}
