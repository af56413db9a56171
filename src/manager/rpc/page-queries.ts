/** Asks this machine's essaimd for the home pages of a stack. Its proxy knows the routes, and reaches the tasks. */
import type { PageAnswer, PageQuery } from '../../../proto/gen/control.ts'
import { Queries } from './queries.ts'

export class PageQueries extends Queries<PageQuery, PageAnswer> {
  /** The handlers of the control API that essaimd calls. */
  readonly handlers = { watchPageQueries: this.watch, answerPageQuery: this.respond }
}
