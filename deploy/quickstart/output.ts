/** Prints the quick start's progress. */
const started = performance.now()

export const POINT_AT_CLUSTER = 'eval "$(deploy/quickstart.sh env)"'

export const say = (line: string): void => void process.stdout.write(`${line}\n`)

export const step = (line: string): void =>
  say(`\x1b[1m==>\x1b[0m ${line} \x1b[2m(${((performance.now() - started) / 1000).toFixed(1)} s)\x1b[0m`)

/** Prints a paragraph. The command or link has a line of its own, so that it can be copied. */
export const offer = (purpose: string, commandOrLink: string): void => say(`\n${purpose}:\n  ${commandOrLink}`)
