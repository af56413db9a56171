/** Calls IPAM plugins through this machine's essaimd, beside which they run. */
import type { IpamAnswer, IpamQuery } from '../../../proto/gen/control.ts'
import { Queries } from '../rpc/queries.ts'

export class IpamQueries extends Queries<IpamQuery, IpamAnswer> {
  /** The handlers of the control API that essaimd calls. */
  readonly handlers = { watchIpamQueries: this.watch, answerIpamQuery: this.respond }
}
