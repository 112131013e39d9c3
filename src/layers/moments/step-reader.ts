import type { Cancel } from '../../base/platform/clock.ts'
import { decodeCursor, isIncomplete } from '../../base/protocol/backup/standby.ts'
import { errorOf, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import { dateOfMoment } from '../../base/protocol/history/dates.ts'
import { type Stamp, timeOfStamp } from '../../base/protocol/history/stamp.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import { bytesOfChange } from '../../base/protocol/reads/watch.ts'
import { type PageChange, pageChangesSize } from '../../base/protocol/redis/pages.ts'
import { STATUS_MS } from '../../base/protocol/timing.ts'
import { ChangeMerger } from '../../client/operations/changes/change-merger.ts'
import { allGroups } from '../../client/operations/moments/call-all.ts'
import type { PollSender } from '../../client/operations/watches/watch-polls.ts'
import { ALL_KEYS, type Cluster, FIRST_GROUP, mapOf, partitionsOf } from './cluster.ts'
import { type Folded, type FoldOptions, fold } from './fold.ts'
import { newHistoryDecoder, type SourceChange } from './history-decoder.ts'
import { type Batches, batched } from './merge.ts'
import { withAllPages } from './moment-data.ts'
import { authenticCursor } from './read-seal.ts'
import { isCopied, kindOf } from './record-kinds.ts'
import {
  bytesOfWrite,
  piecesOf,
  STEP_SIZE,
  type Step,
  type StepWrite,
  stepSizeOf,
  TRANSACTION_SIZE,
  withPages
} from './steps.ts'

export interface StepQuery extends Pick<FoldOptions, 'targetPartitions'> {
  readonly since: Stamp
  /** The steps reach this stamp without delay, even if nothing changes. */
  readonly hurriesTo?: Stamp | undefined
  /** Whether the changes of different milliseconds are in different steps. */
  readonly perMillisecond?: boolean
  /** Is called and awaited repeatedly while partitions of the source hold up the next step. */
  readonly onWaiting?: ((partitions: readonly number[]) => unknown) | undefined
}

/** An idle source yields an empty step this often, so that each status shows a later moment. */
export const EMPTY_STEP_MS = STATUS_MS / 2
/** Enough for the next steps, which are read while one commits. */
const BUFFER_BYTES = 8 * 1024 * 1024
const BUFFER_BYTES_PER_GROUP = 16 * 1024
const POLL_BYTES = 1024 * 1024

export class SourceWasIncomplete extends KeyMeshError {
  constructor() {
    super(failure('compacted', 'the source was an incomplete standby at that time'))
  }
}

/** Yields all steps above a stamp. Rejects with `compacted` if the history lacks one. */
export async function* readSteps(source: Cluster, query: StepQuery): AsyncGenerator<Step> {
  const { targetPartitions } = query
  const options = { sourcePartitions: partitionsOf(source), targetPartitions }
  const reader = new ChangeReader(source, query)
  let counter = 0
  try {
    for (;;) {
      const { stamp, changes } = await reader.next()
      for (const { position } of changes) counter = Math.max(counter, position)
      const copied = await withoutCursor(source, changes)
      const last = copied.findLast(({ effect }) => effect.type === 'key' || effect.type === 'flush')
      const time = dateOfMoment(mapOf(source), stamp)
      const moment = { stamp, time, counter, changedAt: last?.stamp }
      const folded = fold(copied, options)
      let { flushes } = folded
      for await (const piece of piecesOf(writesOf(source, stamp, folded), TRANSACTION_SIZE)) {
        yield { ...moment, ...piece, flushes }
        flushes = []
      }
    }
  } finally {
    reader.close()
  }
}

/** The source may be, or have been, a standby itself. */
async function withoutCursor(
  source: Cluster,
  changes: readonly SourceChange[]
): Promise<readonly SourceChange[]> {
  const own = changes.filter(({ key }) => kindOf({ key }) === 'cursor')
  for (const change of own) {
    const cursor = decodeCursor(change.value)
    if (cursor && isIncomplete(cursor) && (await authenticCursor(source, change)))
      throw new SourceWasIncomplete()
  }
  return own.length === 0 ? changes : changes.filter(isCopied)
}

async function* writesOf(
  source: Cluster,
  stamp: Stamp,
  { writes, unread }: Folded
): Batches<StepWrite> {
  const isLarge = (write: StepWrite): boolean => bytesOfWrite(write) > STEP_SIZE.bytes
  const shareOf = (page: PageChange): number => pageChangesSize([page]) / STEP_SIZE.bytes
  yield writes.filter((write) => !isLarge(write))
  for (const write of writes.filter(isLarge)) yield* withPages(write, batched(write.pages, shareOf))
  if (unread.length > 0) yield* withAllPages(source, stamp, unread)
}

/** Divides the merged changes of all partitions into those of steps. */
class ChangeReader {
  readonly #source: Cluster
  readonly #query: StepQuery
  readonly #merger: ChangeMerger
  readonly #changesMax: number
  /** Taken from the merger, but left for the next step. */
  #rest: readonly SourceChange[] = []
  #stamp: Stamp
  #wake: () => void = () => {}
  #stopBeat: Cancel = () => {}
  #isAsking = false
  #isClosed = false

  constructor(source: Cluster, query: StepQuery) {
    const { context, timeoutMs, signal } = source
    const { since, hurriesTo = 0, targetPartitions = 0 } = query
    const groups = allGroups(partitionsOf(source))
    const bufferBytes = Math.max(BUFFER_BYTES, BUFFER_BYTES_PER_GROUP * groups.length)
    const spec = { span: spanOfPrefix(ALL_KEYS), groups, since, timeoutMs, bufferBytes }
    this.#source = source
    this.#query = query
    this.#stamp = since
    this.#changesMax = stepSizeOf(targetPartitions).writes
    this.#merger = new ChangeMerger(
      context,
      { ...spec, newDecoder: newHistoryDecoder, sendPoll: this.#sendPoll },
      this.#onEvent
    )
    signal?.addEventListener('abort', this.#onEvent)
    this.#merger.start()
    this.#merger.closeUpTo(hurriesTo)
    this.#beat()
  }

  async next(): Promise<{ readonly stamp: Stamp; readonly changes: readonly SourceChange[] }> {
    for (;;) {
      this.#source.signal?.throwIfAborted()
      const changes = this.#take()
      const endsEarly = this.#rest.length > 0 || this.#query.perMillisecond
      const stamp = (endsEarly && changes.at(-1)?.stamp) || this.#merger.stamp
      if (stamp > this.#stamp) {
        this.#stamp = stamp
        return { stamp, changes }
      }
      if (this.#merger.failure !== undefined) throw errorOf(this.#merger.failure)
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
      const { waitingFor } = this.#merger
      if (waitingFor.length > 0) await this.#query.onWaiting?.(waitingFor)
    }
  }

  close(): void {
    this.#source.signal?.removeEventListener('abort', this.#onEvent)
    this.#isClosed = true
    this.#stopBeat()
    this.#merger.close()
  }

  /** The batches of the merger never divide a stamp. */
  #take(): readonly SourceChange[] {
    const changes: SourceChange[] = []
    for (let bytes = 0; ;) {
      if (this.#rest.length === 0) this.#rest = this.#merger.take() as SourceChange[]
      const batch = this.#withinTimeOf(changes[0] ?? this.#rest[0])
      for (const change of batch) bytes += bytesOfChange(change)
      const isFull = bytes > STEP_SIZE.bytes || changes.length + batch.length > this.#changesMax
      if (batch.length === 0 || (isFull && changes.length > 0)) return changes
      for (const change of batch) changes.push(change)
      this.#rest = this.#rest.slice(batch.length)
    }
  }

  #withinTimeOf(first: SourceChange | undefined): readonly SourceChange[] {
    if (!this.#query.perMillisecond || first === undefined) return this.#rest
    return this.#rest.filter(({ stamp }) => timeOfStamp(stamp) === timeOfStamp(first.stamp))
  }

  /** Asks for the present. A failure needs no report: the partition then stops the merge. */
  #beat(): void {
    const { context, timeoutMs } = this.#source
    this.#stopBeat = context.timers.after(EMPTY_STEP_MS, () => this.#beat())
    this.#wake()
    if (this.#isAsking) return
    this.#isAsking = true
    context.call({ kind: 'history-range', group: FIRST_GROUP }, { timeoutMs }, (outcome) => {
      this.#isAsking = false
      if (outcome.ok && !this.#isClosed) this.#merger.closeUpTo(outcome.range.now)
    })
  }

  readonly #onEvent = (): void => this.#wake()

  /** Names the stamp that was reached, so that trimming an idle partition does not end the read. */
  readonly #sendPoll: PollSender = (poll, send, done) => {
    const history = poll.history && {
      ...poll.history,
      since: Math.max(poll.history.since, this.#merger.stamp)
    }
    const share = Math.ceil((BUFFER_BYTES * poll.positions.length) / partitionsOf(this.#source))
    return send({ ...poll, history, bytesMax: poll.bytesMax && Math.min(POLL_BYTES, share) }, done)
  }
}
