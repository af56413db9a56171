/**
 * The commands of docs/guides/git.md, with a real forge and a real certificate authority. `gitea` must be in the PATH:
 *
 *     micromamba create -y -p /opt/gitea -c conda-forge gitea
 */
// Needs: gitea
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'
import { eventually } from '../kit/cluster.ts'
import { GitScene, siteFiles } from '../kit/git.ts'
import { Pebble } from '../kit/pebble.ts'

const skip = spawnSync('gitea', ['--version']).error !== undefined && 'Gitea is not there'

/** Returns the address of the server, and writes a token of its user `ada` to the file `token`. */
async function startGitea(scene: GitScene): Promise<string> {
  const { directory } = scene.users
  const origin = `https://${scene.address}:3000`
  const server = `PROTOCOL=https\nHTTP_PORT=3000\nROOT_URL=${origin}/\nCERT_FILE=${directory}/tls.pem\nKEY_FILE=${directory}/tls.pem\nDISABLE_SSH=true`
  const others =
    '[database]\nDB_TYPE=sqlite3\n[security]\nINSTALL_LOCK=true\n[webhook]\nALLOWED_HOST_LIST=*\n[log]\nLEVEL=error'
  const config = scene.writeOutside(
    'app.ini',
    `I_AM_BEING_UNSAFE_RUNNING_AS_ROOT=true\n[server]\n${server}\n${others}\n`,
  )
  const gitea = `env GITEA_I_AM_BEING_UNSAFE_RUNNING_AS_ROOT=true gitea --config ${config} --work-path ${directory}/gitea`
  await scene.run(`mkdir gitea; ${gitea} migrate
    ${gitea} admin user create --username ada --random-password --email ada@example.org --must-change-password=false
    ${gitea} admin user generate-access-token --username ada --scopes write:repository,write:user --raw | grep -xE '[a-f0-9]{40}' >token`)
  scene.serve(...gitea.split(' '), 'web').stdout?.resume()
  await eventually('Gitea', () => scene.run(`curl -sf --cacert ca.pem ${origin}/api/healthz`), 90_000)
  return origin
}

test(
  "a push to Gitea becomes a site with HTTPS through its webhook, and gets a status with the site's address",
  { skip },
  async () => {
    await using scene = await GitScene.start('gitea')
    const enter = (command: readonly string[]): readonly string[] => scene.cluster.network.enterOutside(command)
    await using pebble = new Pebble({ address: scene.address, records: [`* A ${scene.host.address}`], enter })
    const [origin] = await Promise.all([startGitea(scene), pebble.start()])
    const api = async (path: string, body?: object): Promise<unknown> => {
      const data = body ? `-H 'Content-Type: application/json' -d '${JSON.stringify(body)}'` : ''
      return JSON.parse(
        await scene.run(
          `curl -sSf --cacert ca.pem -H "Authorization: token $(cat token)" ${data} ${origin}/api/v1${path}`,
        ),
      )
    }
    const push = (refspec: string): Promise<string> =>
      scene.run(
        `GIT_SSL_CAINFO=ca.pem git --git-dir shop.git push -q "${origin.replace('//', '//ada:$(cat token)@')}/ada/shop.git" ${refspec}`,
      )
    const hasStatus = (commit: string, expected: string): Promise<unknown> =>
      eventually(
        `the status ${expected}`,
        async () => {
          const { statuses } = (await api(`/repos/ada/shop/commits/${commit}/status`)) as {
            statuses: Record<string, string>[] | null
          }
          assert.deepEqual(
            statuses?.map(({ context, status, target_url }) => `${context} ${status} ${target_url}`),
            [expected],
          )
          return true
        },
        50_000,
      )
    const serves = (host: string, page: string): Promise<unknown> => {
      const options = ['--cacert', pebble.rootFile, '--resolve', `${host}:443:${scene.host.address}`]
      return eventually(
        `the site ${host}`,
        async () => (await scene.cluster.curl(`https://${host}/`, ...options)) === page,
        90_000,
      )
    }

    await api('/user/repos', { name: 'shop', private: true, default_branch: 'main' })
    scene.commit('shop', siteFiles('shop.example.org', 'one'))
    await push('main')
    await scene.run(`essaim http enable --acme-directory ${pebble.directoryUrl} --acme-ca ${pebble.caFile}
    essaim stack grant shop --domain shop.example.org --image base
    essaim stack deploy --git ${origin}/ada/shop.git#main --git-token-file token --git-ca ca.pem shop
    essaim stack update --previews 'preview/*' --preview-domain '*.test.example.org' shop`)
    await serves('shop.example.org', 'one')
    const config = {
      url: `http://${scene.host.address}${(await scene.read('shop')).WebhookPath ?? ''}`,
      content_type: 'json',
    }
    await api('/repos/ada/shop/hooks', { type: 'gitea', active: true, events: ['push', 'delete'], config })

    const second = scene.commit('shop', { 'site/index.html': 'two' })
    await push('main')
    await hasStatus(second, 'essaim/shop success https://shop.example.org')
    await serves('shop.example.org', 'two')
    const preview = scene.commit('shop', { 'site/index.html': 'new' }, 'preview/login')
    await push('preview/login')
    await hasStatus(preview, 'essaim/shop/preview success https://login.test.example.org')
    await serves('login.test.example.org', 'new')
    const broken = scene.commit('shop', { 'compose.yaml': 'services: 1' })
    await push('main :preview/login')
    await hasStatus(broken, 'essaim/shop failure https://shop.example.org')
    await eventually(
      'the removal of the preview',
      async () => (await scene.listObjects('shop-preview')).length === 0,
      50_000,
    )

    assert.equal((await scene.read('shop')).StatusError, undefined)
  },
)
