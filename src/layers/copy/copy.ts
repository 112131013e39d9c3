import { invalid } from '../../base/protocol/errors.ts'
import type { KeyMesh, Runtime } from '../../client/api/api.ts'
import { checkFlag, checkNames, checkSignal } from '../../client/calls/arguments.ts'
import { refuseInTransaction } from '../../client/calls/enclosing.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { followsAbort, hasCode } from '../../client/calls/promises.ts'
import { awaitMap } from '../../client/keys/scan.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'
import type { CopyOptions, EndCopyOptions } from './api.ts'
import { Copier } from './copier.ts'
import { Endpoint } from './endpoint.ts'
import { checkPrefix } from './prefixes.ts'
import { release } from './protection.ts'

const CONNECT_RETRY_MS = 500

/**
 * Copies the keys with a prefix to another cluster, and follows their changes until `signal` aborts
 * or a client closes. It waits while a cluster is unreachable, and resumes from a cursor in the
 * target. Rejects with `invalid_argument` if the target has other data. The source needs history.
 * The target refuses others' writes to the copied keys until `endCopy`.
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
  const ends = [
    new Endpoint('source', clients[0], from, signal),
    new Endpoint('target', clients[1], to, signal)
  ] as const
  const watch = { return: () => closed.abort() }
  for (const { watches } of clients) watches.add(watch)
  try {
    for (const end of ends) await awaitCluster(end, onProgress, source.runtime)
    const copier = new Copier(...ends, { keep, once, onProgress, runtime: source.runtime })
    await outsideTransactions(() => copier.run())
  } catch (error) {
    if (!signal.aborted || !followsAbort(error, signal)) throw error
    if (!once) return
    checkOpen()
    throw signal.reason
  } finally {
    for (const { watches } of clients) watches.delete(watch)
  }
}

/**
 * Ends a copy, so that its keys in the target become writable. Stop its copiers first. Resolves
 * with false if the target has no copy with exactly this prefix.
 * @example
 * await endCopy(centre, { prefix: 'site/7/' })
 */
export async function endCopy<V>(target: KeyMesh<V>, options: EndCopyOptions): Promise<boolean> {
  const client = internalsOf(target, 'endCopy')
  client.checkOpen()
  refuseInTransaction(client.context, 'endCopy')
  checkNames(options, ['prefix', 'signal'])
  if (options.prefix === undefined) throw invalid('endCopy needs the option "prefix"')
  const prefix = checkPrefix(client.namespace.range({ prefix: options.prefix }).prefix)
  const signal = checkSignal(options.signal) ?? new AbortController().signal
  const endpoint = new Endpoint('target', client, prefix, signal)
  await awaitMap(client.context, endpoint)
  return await release(endpoint)
}

/** Like a copier, it outlasts an outage. */
async function awaitCluster(
  end: Endpoint,
  onProgress: NonNullable<CopyOptions['onProgress']>,
  runtime: Runtime
): Promise<void> {
  while (end.context.map === undefined) {
    await awaitMap(end.context, end).catch(async (error) => {
      if (!hasCode(error, 'unavailable')) return end.rethrow(error)
      onProgress({ type: 'waiting', changes: 0, error: end.errorOf(error) })
      await runtime.sleep(CONNECT_RETRY_MS, { signal: end.signal })
    })
  }
}
