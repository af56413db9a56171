/**
 * Incremental copies under generated changes. `SEED=7 STEPS=200` chooses them. find, md5sum and getfattr verify the
 * results.
 */
import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, test } from 'node:test'
import { promisify } from 'node:util'
import * as fc from 'fast-check'
import {
  changedFiles,
  CopyBudget,
  copyKeptData,
  equalsKeptData,
  DirectoryCopy,
  measureFreed,
  PointCopy,
} from '../../../src/runtime/volume/index.ts'
import type { KeptData } from '../../../src/runtime/volume/index.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { DESCRIBE } from '../../kit/describe-files.ts'

const root = mkdtempSync(join(tmpdir(), 'point-copy-'))
after(() => rmSync(root, { recursive: true }))
const { signal } = new AbortController()
/** Shortens the margin of a mark to 30 ms. Otherwise all files of this test would always count as changed. */
const clock = { ...systemClock(), wallMs: () => Date.now() + 1_970 }
const budget = new CopyBudget(clock)

const sh = async (cwd: string, script: string): Promise<string> =>
  (await promisify(execFile)('bash', ['-c', `${script}\nsleep 0.05`], { cwd, encoding: 'latin1' })).stdout

function createDirectory(): string {
  const path = join(mkdtempSync(join(root, 'directory-')), '_data')
  mkdirSync(path)
  return path
}

/**
 * @param meanwhile runs during the live passes
 * @param abortsAfterMs adds passes that are aborted, with a budget and with postponed files, before the last one
 */
async function takePoint(
  source: string,
  base?: KeptData,
  { meanwhile = '', verifies = false, abortsAfterMs = [] as readonly number[] } = {},
): Promise<KeptData> {
  const copy = new PointCopy(source, createDirectory(), clock)
  if (base) await copy.continueFrom(base, { dataId: 'db' }, { verifies, signal })
  const livePass = () => copy.pass({ live: true, signal })
  const disturbedPasses = async (): Promise<void> => {
    for (const afterMs of abortsAfterMs) {
      const options = { live: true, budget, maxPauseMs: afterMs % 2, signal: AbortSignal.timeout(afterMs) }
      await copy.pass(options).catch((error: unknown) => assert.equal(error, options.signal.reason))
    }
  }
  const passes = abortsAfterMs.length > 0 ? disturbedPasses() : livePass().then(livePass)
  await Promise.all([passes, sh(source, meanwhile)])
  return await finishPoint(copy)
}

async function describeRestored(point: KeptData, target = createDirectory()): Promise<string> {
  await copyKeptData(point, target, clock, signal)
  return await sh(target, DESCRIBE)
}

const FILE = fc.constantFrom('x', 'a/x', 'b/x', 'a/in/x', 'b/in/x', `$'a/[*\\\\\\xff\\n'`)
const PATH = fc.oneof(FILE, FILE, FILE, fc.constantFrom('a', 'b', 'a/in'))
const SIZE = fc.constantFrom(10, 1_048_576, 1_500_001, 1_500_001, 3_000_000)
const WRITE_MAPPED = `import mmap, sys; file = open(sys.argv[1], 'r+b'); mmap.mmap(file.fileno(), 0)[0] = int(sys.argv[2])`
/** Many changes keep the size and the modification time, and some fail. */
const CHANGE = fc.tuple(FILE, PATH, SIZE, fc.nat(12)).chain(([file, path, size, number]) => {
  const overwrite = (from: string): string =>
    `[ -f ${file} ] && dd if=${from} of=${file} bs=128K count=1 seek=${number} conv=notrunc && touch -d @5 ${file}`
  const create = `rm -rf ${file}; mkdir -p a/in b/in; head -c ${size} /dev/urandom > ${file}; touch -d @5 ${file}`
  return fc.constantFrom(
    ...Array.from({ length: 4 }, () => [create, overwrite('/dev/urandom')]).flat(),
    overwrite('/dev/zero'),
    `truncate -s ${size} ${file}`,
    `chown -h ${number} ${path}; chmod 4${number % 8}51 ${path}`,
    `setfattr -n user.n -v ${number} ${path}; setfacl -m u:${number}:r ${path}; setfacl -d -m u:9:r ${path}`,
    `setfattr -x user.n ${path}; setfacl --remove-all --remove-default ${path}`,
    `[ -f ${file} ] && truncate -s +9M ${file} && printf end >> ${file}`,
    `[ -f ${file} ] && python3 -Sc "${WRITE_MAPPED}" ${file} ${number}`,
    `ln -f ${file} ${path}`,
    `ln -f ${file} ${path}`,
    `[ -f ${file} ] && cp -a ${file} new && mv -T new ${file}`,
    'mv -T a/in c; mv -T b/in a/in; mv -T c b/in',
    `mv -T ${file} ${path}`,
    'mv -T a c; mv -T b a; mv -T c b',
    `rm -rf ${path}; [ -d a ] || rm a; [ -d b ] || rm b`,
    `rm -rf ${path}; ln -s b ${path}`,
    `rm -rf ${file}; ${number % 2 ? 'mkfifo' : 'mkdir'} ${file}`,
  )
})

test('every point and every plain copy has the files of its time, whatever is changed or deleted later', async () => {
  const script = fc.array(CHANGE, { minLength: 2, maxLength: 6 }).map((changes) => changes.join('; sleep 0.01\n'))
  const choice = { seed: Number(process.env['SEED'] ?? 1), numRuns: Number(process.env['STEPS'] ?? 10) }
  const source = createDirectory()
  const plain = new DirectoryCopy(source, createDirectory(), clock)
  const restored = createDirectory()
  const kept: { point: KeptData; files: string }[] = []
  const steps = fc.tuple(script, script, fc.nat(3), fc.array(fc.nat(200), { maxLength: 4 }))
  for (const [before, meanwhile, victim, abortsAfterMs] of await fc.sample(steps, choice)) {
    await Promise.all([sh(source, before), plain.pass({ live: true, signal })])
    const point = await takePoint(source, kept.at(-1)?.point, { meanwhile, abortsAfterMs })
    const files = await sh(source, DESCRIBE)
    await plain.pass({ live: false, signal })
    assert.equal(await sh(plain.target, DESCRIBE), files)
    assert.ok(await equalsKeptData(point, source, signal))
    assert.equal(await describeRestored(point), files)
    kept.push({ point, files })
    for (const old of kept.length > 3 ? kept.splice(victim, 1) : []) {
      assert.equal(await describeRestored(old.point, restored), old.files)
      rmSync(dirname(old.point.path), { recursive: true })
    }
  }
  for (const { point, files } of kept) assert.equal(await describeRestored(point), files)
})

test('a point adds only the changed block and the new file, although a chown has touched all files', async () => {
  const source = createDirectory()
  await sh(source, 'mkdir up; head -c 8M /dev/urandom > db; for n in 1 2 3; do head -c 500K /dev/urandom > up/$n; done')
  const first = await takePoint(source)
  await sh(source, 'printf row 1<> db')
  assert.equal(await equalsKeptData(first, source, signal), false)
  await sh(source, 'touch journal up/4; chown -R 0:0 .')
  const [added] = await measureFreed([dirname((await takePoint(source, first)).path)])
  assert.ok(added!.bytes < 200_000, `${added!.bytes} bytes`)
})

test('a point has the writes that were made while the clock was behind', async () => {
  const source = createDirectory()
  await sh(source, 'head -c 2M /dev/urandom > db; echo old > small')
  const first = await takePoint(source)
  Object.assign(first.point!.increment!.mark, { wallMs: Date.now() + 3_600_000 })
  await sh(source, 'printf row 1<> db; echo new > small')
  assert.equal(await describeRestored(await takePoint(source, first)), await sh(source, DESCRIBE))
})

for (const [fault, script] of Object.entries({
  'a corrupt block': 'printf rot 1<> blocks/*.3',
  'a missing block': 'rm blocks/*.3',
  'a corrupt index': `sed -i 's/"files":\\[\\["/&x/' blocks.json`,
  'a missing file': 'rm _data/db',
}))
  test(`a point with ${fault} is not restored, and does not spoil the next one`, async () => {
    const source = createDirectory()
    await sh(source, 'head -c 2M /dev/urandom > db')
    const first = await takePoint(source)
    await sh(dirname(first.path), script)
    await assert.rejects(describeRestored(first), { code: 'point-corrupt' })
    const second = await takePoint(source, first, { verifies: fault === 'a corrupt block' })
    assert.equal(await describeRestored(second), await sh(source, DESCRIBE))
  })

/** Aborts a live pass when it has written this many blocks or small files. */
async function abortPass(copy: PointCopy, writes: number): Promise<void> {
  const abort = new AbortController()
  let count = 0
  const counting = new (class extends CopyBudget {
    override async flush(fd: number, bytes: number): Promise<void> {
      await super.flush(fd, bytes)
      count += 1
      if (count === writes) abort.abort()
    }
  })(clock)
  await assert.rejects(copy.pass({ live: true, budget: counting, signal: abort.signal }), { name: 'AbortError' })
}

async function finishPoint(copy: PointCopy): Promise<KeptData> {
  const mark = await copy.pass({ live: false, signal })
  await copy.finish()
  return { name: 'db', path: copy.target, point: { id: 'p', increment: { sourceId: 'db', mark } } } as KeptData
}

for (const [change, before, after] of [
  ['a file returns to its old content', 'cp a/db old; head -c 2M /dev/urandom 1<> a/db', 'cat old 1<> a/db'],
  ['two directories are swapped back', 'mv a c; mv b a; mv c b', 'mv a c; mv b a; mv c b'],
] as const)
  test(`a point is correct if ${change} after an aborted pass`, async () => {
    const source = createDirectory()
    await sh(source, 'mkdir a b; for d in a b; do head -c 2M /dev/urandom > $d/db; touch -d @5 $d/db; done')
    const copy = new PointCopy(source, createDirectory(), clock)
    await copy.pass({ live: true, signal })
    await sh(source, before)
    await abortPass(copy, 5)
    await sh(source, after)
    assert.equal(await describeRestored(await finishPoint(copy)), await sh(source, DESCRIBE))
  })

test('a pass does not read the files again that an aborted pass has copied', async () => {
  const source = createDirectory()
  await sh(source, 'head -c 8M /dev/urandom > 1; head -c 1M /dev/urandom > 2')
  const copy = new PointCopy(source, createDirectory(), clock)
  await abortPass(copy, 64 + 1)
  const spent = copy.costBytes
  const point = await finishPoint(copy)
  assert.ok(copy.costBytes - spent < 3e6, `${copy.costBytes - spent} bytes`)
  assert.equal(await describeRestored(point), await sh(source, DESCRIBE))
})

test('a file that is too large for the pause is not read while it keeps changing', async () => {
  const source = createDirectory()
  await sh(source, 'head -c 8M /dev/urandom > table')
  // With the usual margin, the file counts as busy for two seconds after each write.
  const copy = new PointCopy(source, createDirectory(), systemClock())
  const writer = setInterval(() => writeFileSync(join(source, 'table'), 'row', { flag: 'r+' }), 50)
  await copy.pass({ live: true, maxPauseMs: 1, signal }).finally(() => clearInterval(writer))
  assert.ok(copy.costBytes < 1e6)
  assert.equal((await copy.forecast(signal)).slowest?.name, 'table')
  assert.equal(await describeRestored(await finishPoint(copy)), await sh(source, DESCRIBE))
})

test('a copy within the budget leaves neither the source nor its blocks in the page cache', async () => {
  const source = createDirectory()
  await sh(source, 'head -c 8M /dev/urandom > db; sync db; dd if=db iflag=nocache count=0; head -c 4K db >/dev/null')
  const measureCached = async (files: string): Promise<number> =>
    Number(
      await sh(source, `fincore --bytes --noheadings --output RES ${files} | awk '{ sum += $1 } END { print sum }'`),
    )
  const before = await measureCached('db')
  const copy = new PointCopy(source, createDirectory(), clock)
  await copy.pass({ live: true, budget, signal })
  assert.ok(before > 0 && before < 1e6)
  assert.equal(await measureCached('db'), before)
  assert.equal(await measureCached(`${dirname(copy.target)}/blocks/*`), 0)
})

test('the holes of a file of a terabyte are neither read nor written', async () => {
  const source = createDirectory()
  await sh(source, 'truncate -s 1T disk; printf row | dd of=disk bs=1G seek=500 conv=notrunc')
  const restored = createDirectory()
  const point = await takePoint(source, await takePoint(source))
  await copyKeptData(point, restored, clock, signal)
  const describe = 'stat -c "%s %b" disk; dd if=disk bs=1 skip=500G count=3'
  assert.equal(await sh(restored, describe), await sh(source, describe))
  assert.ok(await equalsKeptData(point, source, signal))
  await sh(source, 'truncate -s 0 disk; truncate -s 1T disk')
  assert.equal(await equalsKeptData(point, source, signal), false)
  await sh(source, 'ln disk twin')
  await assert.rejects(takePoint(source), { code: 'uncopyable-file', message: /disk is a sparse file of 1.1 ?TB/ })
})

test('a pass waits for a process that holds a lease on a file', async () => {
  const source = createDirectory()
  const script = `import fcntl, signal, sys
file = open('leased', 'w'); signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK); print(flush=True)
signal.sigwait([signal.SIGIO]); file.write('was cached'); file.close()`
  const holder = spawn('python3', ['-c', script], { cwd: source })
  await once(holder.stdout, 'data')
  const point = await takePoint(source).finally(() => holder.kill())
  assert.equal(await describeRestored(point), await sh(source, DESCRIBE))
})

test('a daily verification finds the small files that an earlier point has lost', async () => {
  const source = createDirectory()
  await sh(source, 'mkdir a b; echo 1 > a/x; echo 2 > b/x')
  const first = await takePoint(source)
  await sh(first.path, 'rm -r a/x b')
  assert.equal(await describeRestored(await takePoint(source, first, { verifies: true })), await sh(source, DESCRIBE))
})

test('a point copies only the changed file among many, and shares the others with the point before', async () => {
  const source = createDirectory()
  await sh(source, 'head -c 30M /dev/urandom | split --bytes 100K --numeric-suffixes --suffix-length 3; ln x000 twin')
  const first = await takePoint(source)
  await sh(source, 'touch -r x007 time; printf row 1<> x007; touch -r time x007; rm time x008')
  const copy = new PointCopy(source, createDirectory(), clock)
  await copy.continueFrom(first, { dataId: 'db' }, { verifies: false, signal })
  const second = await finishPoint(copy)
  assert.ok(copy.costBytes < 1e6, `${copy.costBytes} bytes`)
  assert.equal(await sh(second.path, 'find . -type f -links 1'), './x007\n')
  assert.equal(await describeRestored(second), await sh(source, DESCRIBE))
})

test('a point has a write to a mapped page that was already dirty when the point before was taken', async () => {
  const source = createDirectory()
  const script = `import mmap, sys
file = open('mapped', 'w+b'); file.truncate(4096); pages = mmap.mmap(file.fileno(), 0)
for line in sys.stdin.buffer: pages[0:3] = line[0:3]; print(flush=True)`
  using writer = spawn('python3', ['-c', script], { cwd: source })
  let point: KeptData | undefined
  for (const text of ['old', 'new']) {
    writer.stdin.write(`${text}\n`)
    await once(writer.stdout, 'data')
    // The write must be older than the margin of the mark, or the file would count as changed anyway.
    await sh(source, '')
    point = await takePoint(source, point)
    assert.equal(await describeRestored(point), await sh(source, DESCRIBE))
  }
})

/** Writes zeros to `slow` from memory whose first access hangs (userfaultfd), until the file in argv[2] exists. */
const WRITE_SLOWLY = `import ctypes, fcntl, mmap, os, platform, struct, sys, threading, time
faults = ctypes.CDLL(None).syscall({'x86_64': 323, 'aarch64': 282}[platform.machine()], 0)
pages = mmap.mmap(-1, 4096, mmap.MAP_PRIVATE)
fcntl.ioctl(faults, 0xc018aa3f, struct.pack('3Q', 0xaa, 0, 0))
fcntl.ioctl(faults, 0xc020aa00, struct.pack('4Q', ctypes.addressof(ctypes.c_char.from_buffer(pages)), 4096, 1, 0))
before = os.stat('slow').st_ctime_ns
threading.Thread(target=os.pwrite, args=(os.open('slow', os.O_WRONLY), pages, int(sys.argv[1]))).start()
while os.stat('slow').st_ctime_ns == before: time.sleep(0.01)
time.sleep(0.1); print(flush=True)
while not os.path.exists(sys.argv[2]): time.sleep(0.01)
time.sleep(0.5); os.close(faults)`

for (const [kind, size, position] of [
  ['overwrites a small file', 5_000, 0],
  ['appends to a small file', 5_000, 5_000],
  ['overwrites a large file', 2_000_000, 0],
] as const)
  test(`a point has all of a write that began long before it, and ${kind}`, async () => {
    const source = createDirectory()
    await sh(source, `touch copied-first; head -c ${size} /dev/urandom > slow`)
    const copy = new PointCopy(source, createDirectory(), clock)
    const args = ['-c', WRITE_SLOWLY, String(position), join(copy.target, 'copied-first')]
    using writer = spawn('python3', args, { cwd: source })
    const exited = once(writer, 'exit')
    await once(writer.stdout, 'data')
    await copy.pass({ live: true, signal })
    assert.deepEqual(await exited, [0, null])
    assert.equal(await describeRestored(await finishPoint(copy)), await sh(source, DESCRIBE))
  })

test('the list of changes for a move waits for a write that is in progress', async () => {
  const source = createDirectory()
  await sh(source, 'echo old > slow')
  using writer = spawn('python3', ['-c', WRITE_SLOWLY, '0', source], { cwd: source })
  await once(writer.stdout, 'data')
  assert.deepEqual(await Array.fromAsync(changedFiles(source, undefined, clock)), ['slow'])
  assert.deepEqual(readFileSync(join(source, 'slow')), Buffer.alloc(4096))
})

test('a point is made although the points before have used up the links of a file', async () => {
  const source = createDirectory()
  const link = (count: number, prefix: string): string =>
    `python3 -Sc "import os; [os.link('0', f'${prefix}{n}') for n in range(1, ${count})]"`
  await sh(source, `echo same > 0; ${link(100, '')}`)
  const first = await takePoint(source)
  // These links stand for those of 648 other points.
  await sh(first.path, `mkdir ../others; ${link(64_802, '../others/')}`)
  assert.equal(await describeRestored(await takePoint(source, first)), await sh(source, DESCRIBE))
})
