import { errorMessage } from '../../base/platform/errors.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { errorOf, failure, type KeyMeshError } from '../../base/protocol/errors.ts'
import { MOMENT_DROPPED } from '../../base/protocol/history/moment.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { settingOf } from '../../base/protocol/settings/values.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { hasCode, isTemporary, runOperation } from '../../client/calls/promises.ts'
import { fetchRange } from '../../client/operations/moments/history-range.ts'
import type { At } from '../../client/operations/moments/moment-cursor.ts'
import { MomentReader } from '../../client/operations/moments/moment-reader.ts'
import {
  ScanStream,
  type StreamEntry,
  type StreamQuery
} from '../../client/operations/scans/scan.ts'
import { type Attempt, attemptOf } from '../../client/transactions/transaction-attempt.ts'
import { type Cluster, momentOf } from './cluster.ts'
import type { Batches } from './merge.ts'
import { type OpenCut, withCuts } from './open-cuts.ts'
import { isStandby } from './read-seal.ts'
import { batchesOf } from './scan-batches.ts'
import { IncompleteStandby, openWholeMoment } from './whole-moment.ts'

export type Entries = Batches<StreamEntry> | Iterable<readonly StreamEntry[]>

export type View = { scan(query: StreamQuery): Promise<Entries> } & (
  | { readonly type: 'transaction' }
  /** Has no leased keys if it has pages. */
  | { readonly type: 'cut'; readonly reader: MomentReader; readonly time: number }
  /** Plain scans, because the cluster cannot offer one moment. */
  | { readonly type: 'live'; readonly reason: string }
)

export interface ConsistentRead<L, R> {
  /** All keys that are read begin with it. */
  readonly prefix: Uint8Array
  readonly needsPages: boolean
  /** A moment of the history. By default the present is read. */
  readonly at?: At | undefined
  readonly signal?: AbortSignal | undefined
  readonly onWarning: (message: string) => void
  /** Starts all scans. It may run several times, as the callback of a transaction does. */
  load(view: View): Promise<L>
  /** Runs once, with the last result of `load`, while the moment is still readable. */
  use(loaded: L, view: View): Promise<R>
}

interface Job<L> extends ConsistentRead<L, unknown>, Cluster {
  readonly kv: KeyMesh<Uint8Array>
  readonly map: ClusterMap
  readonly openCut: OpenCut
}

type Loaded<L> = readonly [L, View]

/** A larger transaction may delay the writers of its keys for longer than a pause would. */
export const TRANSACTION_KEYS_MAX = 2_000
const TRANSACTION_BYTES_MAX = 8 * 1024 * 1024
const TOO_LARGE = failure('too_large', 'the keys do not fit into a transaction')

/**
 * Reads keys as of one moment, in the way that disturbs writers least: from the history, else in a
 * transaction, else after the pause of a backup. If none is possible, as for many keys
 * on a full disk, the data must still be readable, so the view is `live`. An incomplete
 * standby is refused.
 */
export function readConsistently<L, R>(
  kv: KeyMesh<Uint8Array>,
  read: ConsistentRead<L, R>
): Promise<R> {
  const { context, timeoutMs } = internalsOf(kv, 'readConsistently()')
  return withCuts(context, read.signal, async (openCut) => {
    const job = { ...read, kv, context, map: context.map as ClusterMap, timeoutMs, openCut }
    if (read.at === undefined) return await read.use(...(await loadSomehow(job)))
    // A past moment has no alternative, because every other way would show the present.
    return await read.use(...(await loadFromCut(job, (await momentOf(job, read.at)).stamp)))
  })
}

async function loadSomehow<L>(job: Job<L>): Promise<Loaded<L>> {
  const { context, map, timeoutMs, signal } = job
  const ways = [
    ...(settingOf(map, 'historyMs') > 0 ? [loadFromHistory] : []),
    loadInTransaction,
    loadFromCut
  ]
  let reason = ''
  for (const load of ways) {
    try {
      // Only a cut can be checked against the cursor of a standby.
      if (load === loadInTransaction && (await isStandby(job))) continue
      return await load(job)
    } catch (error) {
      if (signal?.aborted || error instanceof IncompleteStandby || !isRefusal(error)) throw error
      reason = error.message
      // A cut needs the partition that the transaction could not write to.
      if (load === loadInTransaction && error.code === 'unavailable') break
    }
  }
  const scan = (query: StreamQuery) =>
    Promise.resolve(batchesOf(new ScanStream(context, query, { timeoutMs }), signal))
  const view: View = { type: 'live', reason, scan }
  return [await job.load(view), view]
}

const isRefusal = (error: unknown): error is KeyMeshError =>
  isTemporary(error) || hasCode(error, 'too_large', 'contention', 'compacted', 'forbidden')

async function loadFromHistory<L>(job: Job<L>): Promise<Loaded<L>> {
  const { context, map, timeoutMs, signal } = job
  const { range } = await runOperation(fetchRange(context, { map, timeoutMs }), signal)
  const { isEnabled, oldest, now: stamp } = range
  // The history may have been turned off since the client got its map.
  if (!isEnabled || oldest > stamp) throw errorOf(failure('compacted', MOMENT_DROPPED))
  return await loadFromCut(job, stamp)
}

async function loadFromCut<L>(job: Job<L>, stamp?: Stamp): Promise<Loaded<L>> {
  const { context, map, prefix, timeoutMs, signal } = job
  const { partitions } = map.settings
  const isSnapshot = !job.needsPages
  const options = { partitions, prefix, timeoutMs, isSnapshot, stamp }
  const moment = await openWholeMoment(job, job.openCut, options).catch(async (error: unknown) => {
    if (!hasCode(error, 'forbidden')) throw error
    // The user may be allowed to read the keys, but not the cursor of the standby.
    const unchecked = await job.openCut(options)
    job.onWarning(errorMessage(error))
    return unchecked
  })
  const reader = new MomentReader(context, moment, { timeoutMs, knownUpTo: [] })
  const time = Math.max(...moment.cuts.map((cut) => cut.time))
  const scan = (query: StreamQuery) => Promise.resolve(batchesOf(reader.scan(query), signal))
  const view: View = { type: 'cut', reader, time, scan }
  return [await job.load(view), view]
}

function loadInTransaction<L>({ kv, load, timeoutMs, signal }: Job<L>): Promise<Loaded<L>> {
  return kv.transaction(
    async (tx) => {
      const view = viewOf(attemptOf(tx))
      return [await load(view), view] as const
    },
    { timeout: timeoutMs, signal }
  )
}

function viewOf(attempt: Attempt): View {
  let [keys, bytes] = [0, 0]
  const scan = async (query: StreamQuery): Promise<Entries> => {
    const entries: StreamEntry[] = []
    for await (const entry of attempt.scanStored(query, (stored) => stored)) {
      bytes += entry.value.length
      const fits = ++keys <= TRANSACTION_KEYS_MAX && bytes <= TRANSACTION_BYTES_MAX
      // A transaction cannot read the pages of a Redis value.
      if (!fits || entry.attributes?.pageSet) throw errorOf(TOO_LARGE)
      entries.push(entry)
    }
    return [entries]
  }
  return { type: 'transaction', scan }
}
