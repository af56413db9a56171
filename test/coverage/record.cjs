/**
 * Each process and thread of a coverage run loads this first. It appends V8's counters to a file in ESSAIM_COVERAGE.
 * NODE_V8_COVERAGE would write only at a regular exit, but tests kill their daemons. This file is not TypeScript,
 * because stripping types would cost each thread more memory than some of them may use.
 */
const { randomUUID } = require('node:crypto')
const { appendFileSync } = require('node:fs')
const { Session } = require('node:inspector')
const { join } = require('node:path')
const { pathToFileURL } = require('node:url')

/** A process that is killed loses at most this much. */
const PERIOD_MS = 2_000
const PRODUCT = ['src', 'dist'].map((directory) => pathToFileURL(join(__dirname, '../..', directory, '/')).href)

function record(file) {
  const session = new Session()
  session.connect()
  session.post('Profiler.enable')
  session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true })
  const save = () =>
    session.post('Profiler.takePreciseCoverage', (_error, { result }) => {
      const scripts = result.filter(({ url }) => PRODUCT.some((directory) => url.startsWith(directory)))
      try {
        if (scripts.length > 0) appendFileSync(file, `${JSON.stringify(scripts)}\n`)
      } catch {
        // This process runs as another user, or in another root directory.
      }
    })
  setInterval(save, PERIOD_MS).unref()
  process.on('exit', save)
}

// The parent process of `node --test` has no inspector. With a planted bug, the offsets are those of an edited source.
if (!process.execArgv.includes('--test') && !process.argv.includes('--plant'))
  record(join(process.env.ESSAIM_COVERAGE, `${randomUUID()}.jsonl`))
