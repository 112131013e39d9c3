import { decodeCursor } from '../../../base/protocol/backup/standby.ts'
import { startsWith } from '../../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import type { CallContext } from '../../../client/operations/call-context.ts'
import { sizeOf } from '../../../client/operations/changes/change-buffer.ts'
import type { Cluster } from '../../loading/stores/locate.ts'
import { actionOf, type Change } from '../../loading/stores/store-restore.ts'
import { bytesClient } from '../../moments/bytes-client.ts'
import { changesBetween } from '../../moments/changes-between.ts'
import { ALL_KEYS, momentOf } from '../../moments/cluster.ts'
import { type Batches, mapBatches } from '../../moments/merge.ts'
import { kindOf } from '../../moments/record-kinds.ts'
import { isWhole, requireWholeAt } from '../../moments/whole-moment.ts'
import { isByUndo, type PastTransaction, transactionsOf } from '../moments/transactions.ts'
import { digestOf, type KeyState, KeyStates, UNWRITTEN } from './key-states.ts'
import type { Obstacle } from './revert-work.ts'
import { type Candidate, Reverter, type Verdict } from './reverter.ts'
import { RowIndexes } from './rows.ts'
import { TableStores } from './stores.ts'

export interface UndoRequest {
  readonly context: CallContext
  readonly map: ClusterMap
  /** The window has the changes above `since` and up to `until`. */
  readonly since: Stamp
  readonly until: Stamp
  readonly prefix: Uint8Array
  readonly isDryRun: boolean
  /** Reverts a transaction in part, if some of its keys have changed or are not selected. */
  readonly splitsTransactions?: boolean | undefined
  /** The timeout of each request. */
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
  /** How much of the window is in memory at once. */
  readonly sliceBytes?: number | undefined
}

/** A transaction that is split is reported in several parts. */
export interface UndoneTransaction {
  readonly stamp: Stamp
  /** What a revert does to the selection. */
  readonly changes: readonly Change[]
  readonly outcome: 'reverted' | 'already_reverted' | Skip
}

export interface Skip extends Pick<Change, 'kind' | 'name'> {
  readonly reason: Obstacle['reason']
}

/** What the window has in the selection, including index keys. */
export interface WindowSummary {
  readonly writes: number
  /** Whether a revert may delete a key. */
  readonly hasCreations: boolean
  /** If the cluster was a standby when the window began, the date of the source that it showed. */
  readonly sourceTime: number | undefined
}

interface Slice {
  readonly since: Stamp
  upTo: Stamp
  bytes: number
}

const SLICE_BYTES = 16 * 1024 * 1024

/**
 * Reverts the transactions of a time window in a selection, beside other writers, by default each
 * whole or not at all. Methods reject with KeyMeshError or the reason of the signal.
 *
 * The history can only be read forwards, but a revert must begin with the newest change. So `open`
 * divides the window into slices, which `run` reads again in reverse order.
 */
export class Undo {
  readonly #request: UndoRequest
  readonly #cluster: Cluster
  readonly #states = new KeyStates()
  readonly #stores = new TableStores()
  readonly #rows: RowIndexes
  readonly #slices: Slice[] = []
  /** `#states` has all changes up to this stamp. */
  #caughtUpTo: Stamp
  /** The cluster time minus the monotonic time. */
  #timeOffsetMs = 0

  constructor(request: UndoRequest) {
    const { context, timeoutMs, signal } = request
    const call = { timeout: timeoutMs, signal }
    this.#request = request
    this.#cluster = { kv: bytesClient(context, timeoutMs), call }
    this.#rows = new RowIndexes(this.#cluster)
    this.#caughtUpTo = request.until
  }

  /** Writes nothing. Must be called first, and rejects if the selection cannot be undone. */
  async open(onProgress: (fraction: number) => void = () => {}): Promise<WindowSummary> {
    const { since, until, prefix } = this.#request
    const cursor = await requireWholeAt(this.#request, since)
    await requireWholeAt(this.#request, until)
    const summary = { writes: 0, hasCreations: false, sourceTime: cursor?.time || undefined }
    for await (const batch of this.#changes(since, until, prefix)) {
      for (const change of batch) {
        const { key, revision, value, expired, previous } = change
        const state = this.#states.get(key) ?? UNWRITTEN
        if (expired && state === UNWRITTEN) continue
        const writes = state.writes + (expired || revision === state.revision ? 0 : 1)
        this.#states.set(key, { ...state, revision, digest: digestOf(value), writes })
        if (expired) continue
        this.#stores.add(change)
        this.#addToSlices(change)
        summary.writes++
        summary.hasCreations ||= previous === undefined
      }
      onProgress(((batch.at(-1)?.stamp ?? since) - since) / (until - since))
    }
    if (summary.writes > 0) await this.#stores.locate(this.#cluster, prefix)
    return summary
  }

  /** Reports each transaction once its outcome is final, roughly from the newest to the oldest. */
  async run(onTransaction: (transaction: UndoneTransaction) => void): Promise<void> {
    const { context, isDryRun } = this.#request
    const reverter = new Reverter({
      ...this.#request,
      cluster: this.#cluster,
      states: this.#states,
      stores: this.#stores,
      rows: this.#rows,
      unwrittenClaims: isDryRun ? new KeyStates() : undefined,
      now: () => context.clock.monotonic() + this.#timeOffsetMs,
      catchUp: () => this.#catchUp(),
      onVerdict: async (...verdict) => onTransaction(await this.#describe(...verdict))
    })
    for (const slice of this.#slices.toReversed()) {
      const candidates = await this.#candidatesIn(slice)
      await this.#catchUp()
      for (const candidate of candidates.reverse()) await reverter.add(candidate)
      await reverter.flush()
    }
  }

  #addToSlices(change: WatchedChange): void {
    const { sliceBytes = SLICE_BYTES } = this.#request
    const stamp = change.stamp as Stamp
    let last = this.#slices.at(-1)
    if (last === undefined || (last.bytes >= sliceBytes && stamp > last.upTo)) {
      last = { since: stamp - 1, upTo: stamp, bytes: 0 }
      this.#slices.push(last)
    }
    last.upTo = stamp
    last.bytes += sizeOf(change)
  }

  /** Takes in what has happened to the keys of the window since its end. */
  async #catchUp(): Promise<void> {
    const { context, prefix } = this.#request
    const { stamp, range } = await momentOf(this.#request)
    this.#timeOffsetMs = range.time - context.clock.monotonic()
    for await (const batch of this.#changes(this.#caughtUpTo, stamp, prefix, false)) {
      for (const change of batch) {
        const state = this.#states.get(change.key)
        if (state !== undefined) this.#states.set(change.key, stateAfter(state, change))
      }
    }
    this.#caughtUpTo = Math.max(this.#caughtUpTo, stamp)
  }

  /** Reads the changes of all keys, to see whether a transaction reaches outside the selection. */
  async #candidatesIn({ since, upTo }: Slice): Promise<Candidate[]> {
    const { map, prefix, splitsTransactions } = this.#request
    const candidates: Candidate[] = []
    for await (const batch of this.#changes(since, upTo, ALL_KEYS)) {
      if (!batch.some(({ key }) => startsWith(key, prefix))) continue
      for (const { stamp, changes: all } of transactionsOf(batch, map.settings.partitions)) {
        const own = all.filter(({ key }) => this.#stores.roleOf(key).type !== 'index')
        const changes = own.filter(({ key }) => startsWith(key, prefix)).map(copyOf)
        if (changes.length === 0) continue
        const outside = !splitsTransactions && own.find(({ key }) => !startsWith(key, prefix))
        const obstacle = outside ? outsideObstacle(outside) : this.#obstacleIn(changes)
        candidates.push({ stamp, changes, obstacle })
      }
    }
    return candidates
  }

  #obstacleIn(changes: readonly WatchedChange[]): Obstacle | undefined {
    for (const change of changes) {
      const kind = kindOf({ key: change.key, isLeased: change.details?.isLeased })
      // A piece of a step may hold a part of a transaction of the standby's source.
      if (kind === 'cursor') return { reason: 'changed', change }
      if (change.previousLost) return { reason: 'lost', change }
      if (kind === 'leased') return { reason: 'leased', change }
      if (this.#stores.roleOf(change.key).type === 'definition')
        return { reason: 'definition', change }
    }
    return undefined
  }

  async #describe(transaction: PastTransaction, verdict: Verdict): Promise<UndoneTransaction> {
    const changes: Change[] = []
    for (const change of transaction.changes) {
      const existed = change.previous ?? (change.previousLost && change)
      changes.push({ action: actionOf(existed, change.value), ...(await this.#nameOf(change)) })
    }
    const { stamp } = transaction
    if (typeof verdict === 'string') return { stamp, changes, outcome: verdict }
    const { reason, change } = verdict
    return { stamp, changes, outcome: { reason, ...(await this.#nameOf(change)) } }
  }

  async #nameOf(change: WatchedChange): Promise<Pick<Change, 'kind' | 'name'>> {
    const role = this.#stores.roleOf(change.key)
    if (role.type !== 'row') return { kind: 'key', name: change.key }
    if ((change.value ?? change.previous) === undefined) return { kind: 'table', name: role.table }
    return { kind: 'row', name: await this.#rows.nameOf(role, change) }
  }

  #changes(since: Stamp, upTo: Stamp, prefix: Uint8Array, previous = true): Batches<WatchedChange> {
    const { context, map, timeoutMs, signal } = this.#request
    const query = { since, upTo, prefix, previous, details: true, timeoutMs, signal }
    const all = changesBetween(context, { ...query, partitions: map.settings.partitions })
    return mapBatches(all, (batch) => batch.filter((change) => !isCursorOfStep(change)))
  }
}

/** Whether the change moves the cursor of a standby from one whole moment to the next. */
const isCursorOfStep = ({ key, value, previous }: WatchedChange): boolean =>
  kindOf({ key }) === 'cursor' &&
  isWhole(decodeCursor(value)) &&
  isWhole(decodeCursor(previous?.value))

/** `change` is later than the window. */
function stateAfter(state: KeyState, change: WatchedChange): KeyState {
  const { revision, expired } = change
  const digest = digestOf(change.value)
  if (state.isBlocked || (!expired && !isByUndo(change)))
    return { ...state, digest, isBlocked: true }
  // The state already has the writes of this run.
  if (revision <= state.revision) return state
  const reverted = state.reverted + (expired ? 0 : 1)
  // A further revert is that of a write before the window, or of another revert.
  return { ...state, revision, digest, reverted, isBlocked: reverted > state.writes }
}

/** Keeps only the key, because the values outside the selection do not count towards a slice. */
function outsideObstacle({ key, position, ordinal, revision }: WatchedChange): Obstacle {
  const change = { position, ordinal, revision, value: undefined, expired: false }
  return { reason: 'outside', change: { ...change, key: new Uint8Array(key) } }
}

/** A view would keep its whole reply in memory. */
function copyOf(change: WatchedChange): WatchedChange {
  const { key, value, previous } = change
  return {
    ...change,
    key: new Uint8Array(key),
    value: value && new Uint8Array(value),
    ...(previous && { previous: { ...previous, value: new Uint8Array(previous.value) } })
  }
}
