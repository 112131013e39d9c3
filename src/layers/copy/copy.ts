import { invalid } from '../../base/protocol/errors.ts'
import type { KeyMesh } from '../../client/api.ts'
import { checkFlag, checkNames, checkSignal } from '../../client/arguments.ts'
import { internalsOf } from '../../client/internals.ts'
import { followsAbort } from '../../client/promises.ts'
import type { CopyOptions } from './api.ts'
import { Copier } from './copier.ts'
import { Endpoint } from './endpoint.ts'
import { checkPrefix } from './prefixes.ts'

/**
 * Copies the keys with a prefix to another cluster, and follows their changes until `signal` aborts
 * or a client closes. It waits while a cluster is unreachable, and resumes from a cursor in the
 * target. Rejects with `invalid_argument` if the target has other data. The source needs history.
 * @example
 * await copy(edge, centre, { prefix: 'out/', toPrefix: 'site/7/', signal })
 */
export async function copy<V, W>(
  source: KeyMesh<V>,
  target: KeyMesh<W>,
  options: CopyOptions
): Promise<void> {
  const clients = [internalsOf(source, 'copy'), internalsOf(target, 'copy')] as const
  const checkOpen = (): void => {
    for (const client of clients) client.checkOpen()
  }
  checkOpen()
  checkNames(options, ['prefix', 'toPrefix', 'keep', 'once', 'signal', 'onProgress'])
  const { prefix, toPrefix = prefix, onProgress = () => {} } = options
  if (prefix === undefined) throw invalid('copy needs the option "prefix"')
  if (typeof onProgress !== 'function') throw invalid('onProgress must be a function')
  const keep = checkFlag(options.keep, 'keep') ?? false
  const once = checkFlag(options.once, 'once') ?? false
  const from = checkPrefix(clients[0].namespace.range({ prefix }).prefix)
  const to = checkPrefix(clients[1].namespace.range({ prefix: toPrefix }).prefix)
  const closed = new AbortController()
  const signal = AbortSignal.any([closed.signal, checkSignal(options.signal) ?? closed.signal])
  const copier = new Copier(
    new Endpoint('source', clients[0], from, signal),
    new Endpoint('target', clients[1], to, signal),
    { keep, once, onProgress, runtime: source.runtime }
  )
  const watch = { return: () => closed.abort() }
  for (const { watches } of clients) watches.add(watch)
  try {
    await copier.run()
  } catch (error) {
    if (!signal.aborted || !followsAbort(error, signal)) throw error
    if (!once) return
    checkOpen()
    throw signal.reason
  } finally {
    for (const { watches } of clients) watches.delete(watch)
  }
}
