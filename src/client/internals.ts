import type { WaitGroup } from '../base/platform/wait-group.ts'
import { otherVersionOf } from '../base/protocol/copies.ts'
import { invalid } from '../base/protocol/errors.ts'
import { RELEASE } from '../base/protocol/inspection/release.ts'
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

export const INTERNALS: unique symbol = Symbol.for('keymesh.internals')

/** `caller` names the function for the error message. */
export function internalsOf<V>(kv: KeyMesh<V>, caller: string): ClientInternals<V> {
  checkVersion(kv, 'client')
  const internals = (kv as { readonly [INTERNALS]?: ClientInternals<V> } | undefined)?.[INTERNALS]
  if (internals !== undefined) return internals
  throw invalid(
    `the first argument of ${caller} must be a client, such as the result of "await connect()"`
  )
}

/** Throws if `value` is from another version of the package, whose internals may differ. */
export function checkVersion(value: unknown, name: string): void {
  const other = otherVersionOf(value)
  if (other === undefined) return
  throw invalid(
    `the ${name} is from ${other} of the package keymesh, but was passed to version ${RELEASE}; ` +
      'install only one version ("npm ls keymesh" lists them), and restart the program'
  )
}
