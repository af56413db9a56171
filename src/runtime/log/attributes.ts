/** Computes the attributes of log lines: selected labels and environment variables, and the tag. Pure. */
import { parsePattern, refuse, type Options } from './options.ts'

export interface LogSubject {
  readonly labels: Readonly<Record<string, string>>
  /** Environment variables, as `NAME=value`. */
  readonly env: readonly string[]
  /** Values for the words in a tag template: ID, FullID, Name, ImageID … */
  readonly words: Readonly<Record<string, string>>
}

/**
 * Returns the attributes that `logs --details` shows for each line.
 *
 * @throws invalid-argument `bad-log-option`
 */
export function logAttributes(options: Options, subject: LogSubject): Readonly<Record<string, string>> {
  return {
    ...chosenAttributes(options, subject),
    ...(options['tag'] ? { tag: fillTag(options['tag'], subject.words) } : {}),
  }
}

/**
 * Returns the labels and variables that the options `labels`, `labels-regex`, `env` and `env-regex` select.
 *
 * @throws invalid-argument `bad-log-option`
 */
export function chosenAttributes(options: Options, subject: LogSubject): Readonly<Record<string, string>> {
  const env = Object.fromEntries(
    subject.env
      .filter((entry) => entry.includes('='))
      .map((entry): [string, string] => [entry.slice(0, entry.indexOf('=')), entry.slice(entry.indexOf('=') + 1)])
      .filter(([name]) => name !== ''),
  )
  return {
    ...chosen(subject.labels, options['labels'], parsePattern('labels-regex', options)),
    ...chosen(env, options['env'], parsePattern('env-regex', options)),
  }
}

function chosen(
  all: Readonly<Record<string, string>>,
  names: string | undefined,
  pattern: RegExp | undefined,
): Readonly<Record<string, string>> {
  const listed = new Set((names ?? '').split(',').filter((name) => name !== ''))
  return Object.fromEntries(Object.entries(all).filter(([name]) => listed.has(name) || (pattern?.test(name) ?? false)))
}

const TAG_WORDS = ['ID', 'FullID', 'Name', 'ImageID', 'ImageFullID', 'ImageName', 'DaemonName', 'Command', 'Hostname']

/**
 * Replaces the words of a tag template.
 *
 * @throws invalid-argument `bad-log-option`
 */
export function fillTag(tag: string, words: Readonly<Record<string, string>>): string {
  if (tag.replace(/\{\{.*?\}\}/g, '').includes('{{'))
    refuse('failed to parse log tag template: template: log-tag:1: unclosed action')
  return tag.replace(/\{\{(.*?)\}\}/g, (whole, inside: string) => {
    const word = /^-?\s*\.(\w+)\s*-?$/.exec(inside)?.[1] ?? ''
    return TAG_WORDS.includes(word)
      ? (words[word] ?? '')
      : refuse(
          `failed to parse log tag template: ${whole} is not one of ${TAG_WORDS.map((each) => `{{.${each}}}`).join(', ')}`,
        )
  })
}
