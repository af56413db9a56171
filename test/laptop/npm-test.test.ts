/** The README's command for the tests, for a user who has only Docker. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { ROOT } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { Laptop } from './laptop.ts'
import { serveRegistries } from './registries.ts'

/** Stands in for node:26-slim, which adds nothing to Debian but Node.js, its libraries and its package managers. */
const NODE_DOCKERFILE = `FROM debian:12-slim AS download
RUN apt-get update -qq && apt-get install -y -qq --no-install-recommends npm >/dev/null
WORKDIR /download
RUN npm pack --silent node-linux-${process.arch}@26 npm@11
RUN for name in node npm; do mkdir $name && tar -xzf $name-*.tgz -C $name --strip-components 1 || exit; done

FROM debian:12-slim
RUN apt-get update -qq && apt-get install -y -qq libatomic1 >/dev/null
COPY --from=download /download/node/bin/node /usr/local/bin/
COPY --from=download /download/npm /usr/local/lib/node_modules/npm
RUN ln -s ../lib/node_modules/npm/bin/npm-cli.js /usr/local/bin/npm
`

const laptop = new Laptop()
const registries = await serveRegistries(process.env['ESSAIM_TEST_RELAYS'] ?? assert.fail('run npm run test:laptop'))

before(async () => {
  await laptop.startDocker()
  await laptop.importDebian()
  await laptop.succeed('docker build --tag node:26-slim -', NODE_DOCKERFILE)
})

after(async () => {
  registries.close()
  await laptop.remove()
})

test('the tests pass in a container, and say what they have skipped', async () => {
  const commands = commandsOf(join(ROOT, 'README.md')).get('Run the tests') ?? []
  const command = commands.find((line) => line.startsWith('docker ')) ?? assert.fail('the README has no such command')
  const output = await laptop.paste(command)
  assert.match(output, /^[1-9]\d{3,} passed, 0 failed/m)
  assert.match(output, /^left out: /m)
})
