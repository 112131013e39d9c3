import type { WaitGroup } from '../base/platform/wait-group.ts'
import { invalid } from '../base/protocol/errors.ts'
import type { KeyMesh } from './api.ts'
import type { Namespace } from './namespace.ts'
import type { CallContext } from './operations/call-context.ts'

/** What `hold` and queues need of a client beyond its public methods. */
export interface ClientInternals<V> {
  readonly context: CallContext
  readonly namespace: Namespace<V>
  /** The default timeout of a call. */
  readonly timeoutMs: number
  /** The operations that `close` waits for. */
  readonly pending: WaitGroup
  isClosed(): boolean
  /** `close` ends each of these. */
  readonly watches: Set<{ return(): unknown }>
  /** Throws `closed` once `close` has been called. */
  checkOpen(): void
}

export const INTERNALS: unique symbol = Symbol('internals')

/** `caller` names the function for the error message. */
export function internalsOf<V>(kv: KeyMesh<V>, caller: string): ClientInternals<V> {
  const internals = (kv as { readonly [INTERNALS]?: ClientInternals<V> } | undefined)?.[INTERNALS]
  if (internals !== undefined) return internals
  throw invalid(
    `the first argument of ${caller} must be a client, such as the result of "await connect()"`
  )
}
