/** Removes the elements of dynamic sets from the output of `nft list`, because they change with the traffic. */
export const withoutTraffic = (text: string): string =>
  text.replaceAll(/(?<=\t(?:timeout \w+|flags dynamic)\n)\s*elements = \{[^}]*\}\n/g, '')
