/** Prints the quick start's progress. */
const started = performance.now()

export const say = (line: string): void => void process.stdout.write(`${line}\n`)

export const step = (line: string): void =>
  say(`\x1b[1m==>\x1b[0m ${line} \x1b[2m(${((performance.now() - started) / 1000).toFixed(1)} s)\x1b[0m`)
