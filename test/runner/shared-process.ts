/**
 * Runs the test files that ESSAIM_TEST_FILES lists, one after the other. Most unit tests need less time than loading
 * their modules, which this process does only once. Each file is a suite, so its hooks apply to its own tests only.
 */
import { describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { FILE_WRAPPER } from './reporter.ts'

const UMASK = 0o022
const files = JSON.parse(process.env['ESSAIM_TEST_FILES'] ?? '') as readonly string[]
const environment = { ...process.env }
const directory = process.cwd()

function resetProcess(): void {
  for (const name of Object.keys(process.env)) if (!(name in environment)) Reflect.deleteProperty(process.env, name)
  Object.assign(process.env, environment)
  process.chdir(directory)
  process.umask(UMASK)
}

// A test may wait for a timer that does not keep the process alive, such as that of AbortSignal.timeout.
const keepAlive = setInterval(() => undefined, 60_000)
for (const file of files) {
  resetProcess()
  // A suite alone cannot be awaited, so the next file would be loaded while this one runs.
  await test(FILE_WRAPPER, () =>
    describe(file, async () => {
      await import(pathToFileURL(file).href)
    }),
  )
  // Lets the reports leave this process, which the next file may block or kill.
  do await delay(1)
  while (process.stdout.writableLength > 0)
}
clearInterval(keepAlive)
