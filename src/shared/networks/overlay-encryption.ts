/** Values that disable encryption. All others enable it, including an empty one. */
const FALSE_VALUES: readonly string[] = ['false', 'False', 'FALSE', 'f', 'F', '0']

/** Reads the driver options of an overlay network. */
export function asksForEncryption({ encrypted }: Readonly<Record<string, string>>): boolean {
  return encrypted !== undefined && !FALSE_VALUES.includes(encrypted)
}
