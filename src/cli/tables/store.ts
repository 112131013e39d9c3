import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { isClaimed } from '../../client/keys/claim-prefix.ts'
import type { View } from '../../layers/moments/consistent-read.ts'
import { checkSections, LAYOUT, PREFIX_DEFAULT, type Store } from '../../layers/tables/catalogue.ts'
import { withClient } from '../connection.ts'
import type { Invocation } from '../result.ts'

export const prefixOf = ({ values }: Invocation): string =>
  (values.get('prefix') as string | undefined) ?? PREFIX_DEFAULT

/**
 * Connects and runs `work` on the keys under `--prefix`. Rejects if that prefix holds non-table
 * data.
 */
export function withStore<T>(
  invocation: Invocation,
  work: (store: Store, options: CallOptions) => Promise<T>
): Promise<T> {
  const { connection, signal } = invocation
  return withClient(connection, signal, async (kv, options) => {
    const prefix = prefixOf(invocation)
    await isClaimed(kv, prefix, LAYOUT, options)
    const store = kv.namespace(prefix)
    await checkSections(store, prefix, options)
    return await work(store, { ...options, timeout: connection.timeoutMs })
  })
}

/** Plain scans could show a part of a transaction. */
export function requireOneMoment(view: View): void {
  if (view.type !== 'live') return
  throw errorOf(failure('unavailable', `the rows cannot be read at one moment: ${view.reason}`))
}
