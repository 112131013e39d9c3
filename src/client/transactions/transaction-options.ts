import { invalid } from '../../base/protocol/errors.ts'
import { checkNames } from '../calls/arguments.ts'

const WHOLE = 'pass it to the transaction as a whole'

/** What to do in a transaction instead of passing an option of the same call on the client. */
const ALTERNATIVES: ReadonlyMap<string, string> = new Map([
  ['ifRevision', 'call tx.check({ key, revision })'],
  ['fence', 'call tx.require(lock)'],
  ['lease', 'lease the key with kv.put'],
  ['consistency', 'the reads of a transaction are always strong'],
  ['retryOverloaded', 'a transaction always retries'],
  ['signal', WHOLE],
  ['timeout', WHOLE]
])

/** Throws invalid_argument for an option that `call` would not obey. */
export function checkTxOptions(call: string, options: unknown, allowed: readonly string[]): void {
  for (const name of Object.keys(typeof options === 'object' ? (options ?? {}) : {})) {
    if (allowed.includes(name)) continue
    const alternative = ALTERNATIVES.get(name)
    if (alternative !== undefined) throw invalid(`${call} has no option ${name}; ${alternative}`)
    if (allowed.length === 0) throw invalid(`${call} has no options, but got ${name}`)
  }
  checkNames(options, allowed)
}

/** For a call without options. `more` are its surplus arguments. */
export function refuseOptions(call: string, more: readonly unknown[]): void {
  const [options, collection] = more
  // `forEach` and `map` pass an index or a key, and the collection.
  if (options !== undefined && collection === undefined) checkTxOptions(call, options, [])
}
