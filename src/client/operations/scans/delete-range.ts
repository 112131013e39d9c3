import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, spawn, suspend, Task } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { WRITE_BATCHES_SINCE } from '../../../base/protocol/commands/write-batch.ts'
import { CODES, type Failure, failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { BATCH_WRITES_MAX, LARGE_WRITE_BYTES } from '../../../base/protocol/limits.ts'
import type { KeySpan, ScanEntry } from '../../../base/protocol/reads/scan.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type { CallOf, ObservedGroup } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { CANCELLED, request } from '../requests.ts'
import { type ScanBatch, type ScanContext, ScanStream, type StreamOptions } from './scan.ts'

const REQUESTS_IN_FLIGHT_MAX = 64
/** They may all enter one log entry, for which other writes then wait. */
const KEYS_IN_FLIGHT_MAX = 1_024
/** A batch ends with the key that reaches this, and so remains a small command. */
const BATCH_KEY_BYTES = LARGE_WRITE_BYTES / 2

const RETRY_ADVICE = 'Repeat the call to delete the remaining keys.'

/** `deleted` counts confirmed deletes; after a failure, more keys may be gone. */
export type DeleteRangeOutcome = {
  readonly deleted: number
  readonly groups: readonly ObservedGroup[]
} & ({ readonly ok: true } | { readonly ok: false; readonly failure: Failure })

type Context = ScanContext & Pick<CallContext, 'call'>

/** The keys that one request deletes. */
interface Part {
  readonly group: GroupId
  readonly keys: readonly Uint8Array[]
}

interface DeleteOptions extends StreamOptions {
  readonly keeps?: ((entry: ScanEntry) => boolean) | undefined
}

/**
 * Scans the span and deletes its keys in batches of single writes, not atomically. Keys that are
 * written during the call may remain. `timeoutMs` applies to each request. Unless `deadline` is
 * set, it also covers the whole operation.
 */
export function deleteRange(
  context: Context,
  { groups, span }: { readonly groups: readonly GroupId[]; readonly span: KeySpan },
  options: DeleteOptions,
  done: (outcome: DeleteRangeOutcome) => void
): Cancel {
  const { deadline = context.clock.monotonic() + options.timeoutMs } = options
  const areKeysEnough = options.keeps === undefined
  const order = { reverse: false, keysOnly: true, areKeysEnough, limit: undefined } as const
  const deletion = new Deletion(context, { ...options, deadline })
  const query = { groups, span, ...order, consistency: 'strong', onRead: deletion.observe } as const
  spawn(deletion.run(new ScanStream(context, query, { ...options, deadline })), done)
  return () => deletion.cancel()
}

/** A batch costs the nodes least if all its keys are in one partition. */
function* partsOf(
  entries: readonly ScanEntry[],
  map: ClusterMap | undefined
): Generator<Part, undefined> {
  const keysMax = map && map.clusterVersion >= WRITE_BATCHES_SINCE ? BATCH_WRITES_MAX : 1
  const partitions = map?.settings.partitions ?? 1
  for (const [group, own] of Map.groupBy(entries, ({ key }) => groupOf(key, partitions))) {
    let keys: Uint8Array[] = []
    let bytes = 0
    for (const [i, { key }] of own.entries()) {
      bytes += key.length
      if (keys.push(key) < keysMax && bytes < BATCH_KEY_BYTES && i < own.length - 1) continue
      yield { group, keys }
      keys = []
      bytes = 0
    }
  }
}

function callOf({ group, keys }: Part): CallOf<'mutate' | 'write-batch'> {
  const writes = keys.map((key) => ({ group, operation: { type: 'delete', key } as const }))
  const [first, second] = writes
  if (first && !second) return { kind: 'mutate', operation: first.operation }
  return { kind: 'write-batch', group, operation: { type: 'write-batch', writes } }
}

class Deletion {
  readonly #context: Context
  readonly #options: DeleteOptions & { readonly deadline: number }
  readonly #applied = new Map<GroupId, number>()
  readonly #requests = new Set<Task>()
  /** Keys that a batch has skipped. Alone, each gets its exact wait or error. */
  readonly #skipped: Part[] = []
  #keysInFlight = 0
  #deleted = 0
  #isInDoubt = false
  /** The first failure. After it, no further delete is sent. */
  #failure: Failure | undefined
  #endRead: (batch: ScanBatch) => void = () => {}
  #onRequestEnd = (): void => {}

  constructor(context: Context, options: DeleteOptions & { readonly deadline: number }) {
    this.#context = context
    this.#options = options
  }

  *run(stream: ScanStream): Coroutine<DeleteRangeOutcome> {
    while (this.#failure === undefined) {
      const batch = yield* suspend<ScanBatch>((done) => {
        this.#endRead = done
        stream.next(done)
      })
      if (!batch.ok) this.#fail(batch.failure)
      else if (batch.entries.length === 0) break
      else {
        const doomed = batch.entries.filter((entry) => !this.#options.keeps?.(entry))
        yield* this.#sendAll(partsOf(doomed, this.#context.map))
      }
    }
    stream.stop()
    for (;;) {
      yield* this.#sendAll([].values())
      if (this.#requests.size === 0) break
      yield* this.#untilRequestEnds()
    }
    const groups = [...this.#applied].map(([group, applied]) => ({ group, applied }))
    const progress = { deleted: this.#deleted, groups }
    if (this.#failure === undefined) return { ok: true, ...progress }
    return { ok: false, failure: this.#describe(this.#failure), ...progress }
  }

  /** Cancels the deletes in flight; they may still be applied. */
  cancel(): void {
    this.#fail(CANCELLED)
    for (const task of this.#requests) task.interrupt()
  }

  /** Sends all parts, and the keys that their batches skip meanwhile. */
  *#sendAll(parts: Iterator<Part, undefined>): Coroutine {
    while (this.#failure === undefined) {
      if (this.#requests.size >= REQUESTS_IN_FLIGHT_MAX || this.#keysInFlight >= KEYS_IN_FLIGHT_MAX)
        yield* this.#untilRequestEnds()
      else {
        const part = this.#skipped.pop() ?? parts.next().value
        if (part === undefined) return
        this.#start(part)
      }
    }
  }

  #start(part: Part): void {
    const task: Task = new Task(this.#delete(part), () => {
      this.#requests.delete(task)
      this.#keysInFlight -= part.keys.length
      this.#onRequestEnd()
    })
    this.#requests.add(task)
    this.#keysInFlight += part.keys.length
    task.start()
  }

  #untilRequestEnds(): Coroutine {
    return suspend((done) => {
      this.#onRequestEnd = done
    })
  }

  *#delete(part: Part): Coroutine {
    const { deadline, timeoutMs: requestMs } = this.#options
    const timeoutMs = Math.min(requestMs, deadline - this.#context.clock.monotonic())
    if (timeoutMs <= 0)
      return this.#fail(
        failure('timeout', `the timeout of ${Math.round(requestMs)} ms has passed.`)
      )
    const isNeeded = (): boolean => this.#failure === undefined
    const options = { ...this.#options, timeoutMs, queues: true, isNeeded }
    const outcome = yield* request<'mutate' | 'write-batch'>(this.#context, callOf(part), options)
    if (!outcome.ok) {
      this.#isInDoubt ||= outcome.failure.outcome === 'unknown'
      return this.#fail(outcome.failure)
    }
    this.observe([outcome])
    for (const [i, key] of part.keys.entries()) {
      const own = outcome.kind === 'mutate' ? outcome : outcome.outcomes[i]
      if (own === undefined) this.#skipped.push({ group: part.group, keys: [key] })
      else if (own.result.type === 'deleted') this.#deleted++
    }
  }

  #fail(failed: Failure): void {
    this.#failure ??= failed
    this.#endRead({ ok: false, failure: failed })
  }

  /** Call it only when every delete has its outcome, or it could deny one that was applied. */
  #describe(failed: Failure): Failure {
    const { code, message, outcome } = failed
    if (this.#deleted > 0 || this.#isInDoubt || outcome !== 'not_applied') {
      const progress = `at least ${this.#deleted} keys were deleted before a failure: ${message}`
      return failure('unknown_outcome', `${progress} ${RETRY_ADVICE}`, 'unknown')
    }
    if (code !== 'timeout') return failed
    return failure('unavailable', `nothing was deleted: ${message} ${CODES.unavailable.advice}`)
  }

  /** The outcome reports these indexes, so that later session reads see nothing older. */
  readonly observe = (groups: readonly ObservedGroup[]): void => {
    for (const { group, applied } of groups)
      this.#applied.set(group, Math.max(applied, this.#applied.get(group) ?? 0))
  }
}
