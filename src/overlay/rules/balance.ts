/** Creates the rules that distribute connections over backends. */

/**
 * Returns the rules of a chain that sends new connections to the backends in turn. Returns none without backends.
 * Each namespace has its own counter, and begins with a random backend (`beginTurnsAt` in linux/nftables).
 *
 * The second rule is for packets that arrive while the kernel replaces the rules. For a moment, the old rule's map has
 * no elements, and its lookup finds nothing. Without another rule, the connection would be refused. So the second rule
 * sends it to the first backend. Even if the change removes this backend, it still runs: its task is stopped only after
 * the change is acknowledged.
 *
 * @param portLookup finds the port to translate to, as `KEY map @name`; without it, a packet keeps its port
 */
export function balanceRules(backends: readonly string[], portLookup?: string): readonly string[] {
  const suffix = portLookup === undefined ? '' : ` : ${portLookup}`
  // nft refuses `dnat to address:port` unless the rule also checks the transport protocol.
  const guard = portLookup === undefined ? '' : 'meta l4proto { tcp, udp, sctp } '
  const [first] = backends
  if (first === undefined) return []
  const plain = `${guard}dnat to ${first}${suffix}`
  if (backends.length === 1) return [plain]
  const choices = backends.map((backend, index) => `${index} : ${backend}`).join(', ')
  return [`${guard}dnat to numgen inc mod ${backends.length} map { ${choices} }${suffix}`, plain]
}

/**
 * Returns the verdict for a packet to a balanced address that NAT has not translated. Without backends, it is refused
 * immediately. With backends, it has met a change of the table (see `planWhole`), or connection tracking has found it
 * invalid. A reset would then end a healthy connection, while a dropped packet is sent again.
 */
export const untranslatedVerdict = (hasBackends: boolean): string => (hasBackends ? 'drop' : 'goto e_reset')
