import { invalid } from '../../base/protocol/errors.ts'
import type { CallOptions } from '../api/key-api.ts'
import type { ConnectionState, Subscribable } from '../api/live-api.ts'
import type { ClientOrReader } from '../api/reader-api.ts'
import type { RefreshOutcome } from '../auth/token-refresh.ts'
import { checkOptions } from '../calls/arguments.ts'
import { readerInternalsOf } from '../calls/internals.ts'
import { toPromise } from '../calls/promises.ts'
import { monitorOf } from './connection-monitor.ts'

/**
 * The state of a client's connection. While it has subscribers, even an idle client checks its
 * connection and restores it. It asks a node after 4 s without a reply, and so notices a silent
 * link after about 10 s, or later if the link has been slow before.
 * @example
 * const unsubscribe = liveConnection(kv).subscribe(({ status }) => console.log(status))
 */
export function liveConnection<V>(kv: ClientOrReader<V>): Subscribable<ConnectionState> {
  return monitorOf(readerInternalsOf(kv, 'liveConnection()'))
}

/**
 * Calls the client's `token` function now. Resolves when a node has accepted the new token, or when
 * the function has returned null and the client has logged out. Failed subscriptions start again.
 * `timeout` and `signal` end only the wait.
 * - With a token for another subject, subscriptions drop their data, even while no node can be
 *   reached, and load again. Writes that still await their reply fail with `unknown_outcome`,
 *   because a retry as another caller could be applied twice.
 * - After null, the client disconnects until the next `refreshToken`. Calls, watches and
 *   subscriptions fail with `unauthenticated`.
 * - If the function fails, the call rejects with `unavailable`, and the client keeps calling the
 *   function. Subscriptions are `live` until the old token expires, and then `stale`.
 * - If the nodes refuse the token, the call and the subscriptions fail with `unauthenticated`.
 */
export async function refreshToken<V>(kv: ClientOrReader<V>, options?: CallOptions): Promise<void> {
  const client = readerInternalsOf(kv, 'refreshToken()')
  client.checkOpen()
  const { signal, timeout = client.timeoutMs } = checkOptions(options, ['signal', 'timeout'])
  const { tokens } = client.links
  if (tokens === undefined)
    throw invalid('refreshToken() needs a client whose option "token" is a function')
  await toPromise<RefreshOutcome>(signal, (done) => tokens.refreshNow(timeout, done))
  monitorOf(client).check()
}
