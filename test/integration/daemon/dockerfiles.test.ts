/**
 * A Dockerfile gives the same image as with BuildKit in dockerd 26.1.
 *
 * `FIRST_SEED=77 CASES=1` repeats one generated case.
 */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { generateCases } from '../../kit/dockerfiles/cases.ts'
import { BuildOracle, type Verdict } from '../../kit/dockerfiles/oracle.ts'

const FIRST_SEED = Number(process.env['FIRST_SEED'] ?? 1)
const CASES = Number(process.env['CASES'] ?? 10)

const oracle = new BuildOracle()
before(() => oracle.start())
after(() => oracle.stop())

test("the instructions that Docker's old builder reads differently give BuildKit's image", async () => {
  const data = `FROM scratch AS bare
RUN --mount=from=plain:1,source=/bin,target=/bin echo mounted >/made
FROM plain:1 AS base
ARG UID=1000
FROM base
USER $UID
WORKDIR /app
VOLUME /app
RUN id >kept
COPY *.json /app
COPY .npmrc* ./
COPY --from=bare --chown=app /made /etc/pointer
COPY <<"END" /f
$UID
END`
  const files = { 'main/Dockerfile': { data }, 'main/a.json': { data: 'a' }, 'main/b.json': { data: 'b' } }
  assert.deepEqual(await oracle.compare([{ files, flags: [] }], 'essaim'), ['same image'])
})

test("a mount without a target, and a cache that starts from a stage, give BuildKit's image", async () => {
  const cache = '--mount=type=cache,target=/cache,from=seed,source=/home/app'
  const data = `FROM plain:1 AS seed
COPY a.json /home/app/
FROM plain:1
WORKDIR /src
RUN --mount=type=bind cat a.json >/bound
RUN ${cache} echo more >>/cache/own
RUN ${cache} cat /cache/* >/cached && stat -c '%n %a %u:%g' /cache /cache/* >>/cached`
  const versions = ['a', 'changed'].map((text) => ({
    files: { 'main/Dockerfile': { data }, 'main/a.json': { data: text } },
    flags: [],
  }))
  assert.deepEqual(await oracle.compare(versions, 'buildx'), ['same image', 'same image'])
})

test('later steps and stages see the same ACLs as with BuildKit', async () => {
  const programs = '/usr/bin/setfacl /usr/bin/getfacl'
  await oracle.importImage(
    'acl:1',
    `mkdir -p dev proc sys etc; cp -L --parents ${programs} $(ldd /usr/bin/setfacl | grep -o '/[^ ]*') .`,
    ['ENV PATH=/bin:/usr/bin'],
  )
  const data = `FROM acl:1 AS first
RUN mkdir -p /data/logs/old && touch /data/file /data/logs/plain && setfacl -m u:33:rw /data/file && setfacl -m u:33:rwx,d:u:33:rwx /data/logs
RUN touch /data/logs/new
FROM first
COPY --from=first /data /copy
RUN getfacl -n /data/* /data/logs/* /copy/file /copy/logs >/acls`
  assert.deepEqual(await oracle.compare([{ files: { 'main/Dockerfile': { data } }, flags: [] }], 'essaim'), [
    'same image',
  ])
})

test(
  "generated builds give BuildKit's result, also after a change with a warm cache",
  { concurrency: 3 },
  async (t) => {
    const counts: Record<Verdict, number> = { 'same image': 0, 'both refuse': 0, 'only BuildKit refuses': 0 }
    const compare = async (seed: number): Promise<void> => {
      const versions = generateCases(seed)
      const needsSession = versions.some(({ flags }) => flags.some((flag) => flag.startsWith('--secret')))
      const client = seed % 3 === 0 && !needsSession ? 'essaim' : 'buildx'
      for (const verdict of await oracle.compare(versions, client)) counts[verdict] += 1
    }
    const seeds = Array.from({ length: CASES }, (_, index) => FIRST_SEED + index)
    await Promise.all(seeds.map((seed) => t.test(`seed ${seed}`, () => compare(seed))))
    t.diagnostic(JSON.stringify(counts))
    assert.ok(CASES < 10 || counts['same image'] > CASES, 'most builds must succeed, or the comparison shows nothing')
  },
)
