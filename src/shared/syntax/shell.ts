/** Writes words for a POSIX shell. Paths and names come from others, so the shell must take them as text. */

/** Quotes a word for a shell that we start, or for a script. A plain word stays as it is; zsh expands a leading `=`. */
export const quoteWord = (word: string): string =>
  /^(?!=)[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", String.raw`'\''`)}'`

/** Joins words to a command that we suggest. A terminal acts on pasted control characters also between quotes. */
export const formatCommand = (words: readonly string[]): string =>
  words.map((word) => quoteWord(word.replace(/\p{Cc}/gu, '?'))).join(' ')
