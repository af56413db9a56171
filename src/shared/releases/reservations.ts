/** Explains why a port or a domain is taken although nothing serves it, and how to get it. */
export const describeReservation = (stack: string, claim: 'port' | 'domain'): string =>
  `the stack ${stack} is down, but keeps this ${claim}; "essaim stack rm ${stack}" frees it, and keeps the volumes`
