import { invalid } from '../base/protocol/errors.ts'
import { checkOptions } from './arguments.ts'
import type { RefreshOutcome } from './auth/token-refresh.ts'
import { monitorOf } from './connection-monitor.ts'
import { readerInternalsOf } from './internals.ts'
import type { CallOptions } from './key-api.ts'
import type { ConnectionState, Subscribable } from './live-api.ts'
import { toPromise } from './promises.ts'
import type { ClientOrReader } from './reader-api.ts'

/**
 * The state of a client's connection. While it has subscribers, even an idle client checks its
 * connection and restores it.
 * @example
 * const unsubscribe = liveConnection(kv).subscribe(({ status }) => console.log(status))
 */
export function liveConnection<V>(kv: ClientOrReader<V>): Subscribable<ConnectionState> {
  return monitorOf(readerInternalsOf(kv, 'liveConnection()'))
}

/**
 * Calls the client's `token` function now. Resolves when a node has accepted the new token, or when
 * the function has returned null and the client has logged out. Failed subscriptions start again.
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
