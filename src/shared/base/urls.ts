/** Hides the user and password of each URL in a text, in Docker's form. */
export function withoutCredentials(text: string): string {
  return text.replaceAll(/\/\/[^/\s]*@/g, '//xxxxx:xxxxx@')
}
