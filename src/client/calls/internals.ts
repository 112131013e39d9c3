import { otherVersionOf } from '../../base/platform/package-copies.ts'
import { RELEASE } from '../../base/platform/release.ts'
import type { WaitGroup } from '../../base/platform/wait-group.ts'
import { invalid } from '../../base/protocol/errors.ts'
import type { KeyMesh } from '../api/api.ts'
import type { ClientOrReader } from '../api/reader-api.ts'
import type { TokenRefresh } from '../auth/token-refresh.ts'
import type { CallContext, ReadContext } from '../operations/call-context.ts'
import type { RequestRouter } from '../routing/request-router.ts'
import type { Namespace } from './namespace.ts'

/** All namespaces of a client have the same object. */
export interface ClientLinks {
  /** Absent inside a node. */
  readonly router?: Pick<RequestRouter, 'outage' | 'keepAlive' | 'beginClose'>
  /** Absent without a token function. */
  readonly tokens?: TokenRefresh | undefined
}

/** What mirrors and subscriptions need of a client beyond its public methods. */
export interface ReaderInternals<V> {
  readonly context: ReadContext
  readonly links: ClientLinks
  readonly namespace: Namespace<V>
  /** The default timeout of a call. */
  readonly timeoutMs: number
  isClosed(): boolean
  /** `close` ends each of these. */
  readonly watches: Set<{ return(): unknown }>
  /** Throws `closed` once `close` has been called. */
  checkOpen(): void
}

/** What `hold` and queues need in addition. */
export interface ClientInternals<V> extends ReaderInternals<V> {
  readonly context: CallContext
  /** The operations that `close` waits for. */
  readonly pending: WaitGroup
}

export const INTERNALS: unique symbol = Symbol.for('keymesh.internals')

/** `caller` names the function for the error message. */
export function internalsOf<V>(kv: KeyMesh<V>, caller: string): ClientInternals<V> {
  const internals = readerInternalsOf<V>(kv, caller)
  if ('pending' in internals) return internals as ClientInternals<V>
  throw invalid(`${caller} needs a client from connect(), not from connectReader()`)
}

export function readerInternalsOf<V>(kv: ClientOrReader<V>, caller: string): ReaderInternals<V> {
  checkVersion(kv, 'client')
  const internals = (kv as { readonly [INTERNALS]?: ReaderInternals<V> } | undefined)?.[INTERNALS]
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
