/** All routing tests again, on a node with many routes. There, most of their requests pass through an interim process. */
import { TestProxy } from '../../kit/http-proxy.ts'

TestProxy.hasManyRoutes = true
await import('./routing.test.ts')
