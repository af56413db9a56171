/** Removes from the output of `nft list` the elements of sets that rules fill. They change with the traffic. */
export const withoutTraffic = (text: string): string =>
  text.replaceAll(/(?<=\ttimeout \w+\n)\s*elements = \{[^}]*\}\n/g, '')
