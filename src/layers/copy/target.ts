import { assert } from '../../base/platform/assert.ts'
import type { Coroutine } from '../../base/platform/coroutine.ts'
import { COPIER_BARRIER, cursorKeyOf } from '../../base/protocol/backup/copy-target.ts'
import type { Work } from '../../base/protocol/commit/transaction.ts'
import { failure, invalid, type OrFailure } from '../../base/protocol/errors.ts'
import type { DataOperation } from '../../base/protocol/keys/operation.ts'
import { hasCode, toPromise } from '../../client/calls/promises.ts'
import { findCopyCursor } from '../../client/keys/copy-cursors.ts'
import { TransactionRetries } from '../../client/operations/transactions/transaction-retries.ts'
import { keyModesOf } from '../../client/operations/transactions/transaction-steps.ts'
import { toBytes } from '../../client/redis/byte-string.ts'
import { type CopyIdentity, type Cursor, decodeCursor, encodeCursor } from './cursor.ts'
import type { Endpoint } from './endpoint.ts'
import { quote } from './prefixes.ts'
import { canProtect, isProtected, protect, release } from './protection.ts'
import { bytesOf } from './updates.ts'

type CommitOutcome = OrFailure<{ readonly revision: number }>

const AFTER_PREFIX = Uint8Array.of(0)
const MOVED = failure('contention', 'another copier has moved the cursor')
const UPGRADED = failure('unavailable', 'the cluster was upgraded, and can now protect the copy')

/** Writes steps together with the cursor, and refuses a target that belongs to something else. */
export class Target {
  readonly #endpoint: Endpoint
  readonly #source: CopyIdentity
  readonly #key: Uint8Array
  /** Each commit checks it, so neither a second copier nor a late commit can repeat a step. */
  #revision = 0
  /** Whether the nodes refuse others' writes. Those of an older cluster version cannot. */
  #protection: 'unknown' | 'unsupported' | 'complete' = 'unknown'

  constructor(endpoint: Endpoint, source: CopyIdentity) {
    this.#endpoint = endpoint
    this.#source = source
    this.#key = cursorKeyOf(endpoint.prefix)
  }

  get hasCursor(): boolean {
    return this.#revision > 0
  }

  /** Returns undefined if nothing has been copied yet. */
  async readCursor(): Promise<Cursor | undefined> {
    const [record] = await this.#endpoint.read([this.#key])
    this.#revision = record?.revision ?? 0
    if (record === undefined) return void (await this.#checkUnused())
    const cursor = decodeCursor(record.value)
    if (cursor === undefined) throw this.#refusal('has a cursor that this version cannot read')
    const { cluster, prefix, keep } = cursor.source
    if (cluster !== this.#source.cluster) {
      const actual = `the source is the cluster ${this.#source.cluster}, so it is wrong or replaced`
      throw this.#refusal(`is a copy from the cluster ${JSON.stringify(cluster)}, but ${actual}`)
    }
    if (prefix !== this.#source.prefix)
      throw this.#refusal(`is a copy of another prefix, ${quote(toBytes(prefix))}`)
    if (keep !== this.#source.keep)
      throw this.#refusal(`was copied ${keep ? 'with' : 'without'} the option "keep"`)
    return cursor
  }

  /**
   * Protects a copy that has a cursor, but was made by an earlier release, restored, or taken over
   * from a standby. Others may have written to it, so `requestScan` first records that in the
   * cursor.
   */
  async ensureProtected(requestScan: () => Promise<void>): Promise<void> {
    if (this.#protection === 'complete') return
    this.#protection = canProtect(this.#endpoint) ? 'unknown' : 'unsupported'
    if (this.#protection === 'unsupported' || !this.hasCursor) return
    if (!(await isProtected(this.#endpoint, this.#source.keep))) {
      await requestScan()
      await protect(this.#endpoint, this.#source.keep)
    }
    this.#protection = 'complete'
  }

  async commit(
    writes: readonly DataOperation[],
    cursor: Omit<Cursor, 'source'>,
    time: number
  ): Promise<void> {
    const hasBarrier = canProtect(this.#endpoint)
    if (hasBarrier && this.#protection === 'unsupported') throw this.#endpoint.errorOf(UPGRADED)
    if (!this.hasCursor) await this.#claim()
    const { context, signal, rethrow } = this.#endpoint
    const value = encodeCursor({ source: this.#source, ...cursor }, time)
    const work: Work = {
      checks: [{ type: 'revision', key: this.#key, revision: this.#revision }],
      writes: [{ type: 'put', key: this.#key, value }, ...writes]
    }
    const loop = new TransactionRetries(context, {
      ...this.#endpoint.timeoutFor(bytesOf(writes)),
      barrier: hasBarrier ? COPIER_BARRIER : undefined
    })
    const { revision } = await toPromise<CommitOutcome>(signal, (done) =>
      loop.run(commit(loop, work), done)
    ).catch(rethrow)
    this.#revision = revision
  }

  /** Rejects with the problem, unless the writes of another copier may have caused it. */
  async refuse(problem: string): Promise<never> {
    await this.#endpoint.requireOpen()
    const [record] = await this.#endpoint.read([this.#key])
    throw (record?.revision ?? 0) === this.#revision
      ? this.#refusal(problem)
      : this.#endpoint.errorOf(MOVED)
  }

  /** Checks twice: to lock no other program out, and to find what it has written in between. */
  async #claim(): Promise<void> {
    await this.#checkUnused()
    if (this.#protection === 'unsupported') return
    await protect(this.#endpoint, this.#source.keep)
    await this.#checkUnused().catch(async (error: unknown) => {
      if (hasCode(error, 'invalid_argument')) await release(this.#endpoint)
      throw error
    })
    this.#protection = 'complete'
  }

  async #checkUnused(): Promise<void> {
    const [key] = await Promise.all([this.#endpoint.firstKey(), this.#checkNoOverlap()])
    if (key !== undefined) await this.refuse(`has other data, such as ${quote(key)}`)
  }

  async #checkNoOverlap(): Promise<void> {
    const { prefix, rethrow } = this.#endpoint
    const [inner, outer] = await Promise.all([
      this.#endpoint.firstKey(this.#key, AFTER_PREFIX),
      findCopyCursor(this.#endpoint, prefix.subarray(0, -1)).catch(rethrow)
    ])
    const cursor = inner ?? outer
    if (cursor !== undefined)
      await this.refuse(`overlaps the copy with the cursor ${quote(cursor)}`)
  }

  #refusal(problem: string): Error {
    const reset = this.hasCursor
      ? ', or end the copy with "keymesh copy --end" and delete its keys'
      : ''
    const subject = `the prefix ${quote(this.#endpoint.prefix)} of the target`
    return invalid(`${subject} ${problem}. Check the options, or copy to another prefix${reset}`)
  }
}

/** `runTransaction` would refuse the source's largest transactions once the cursor is added. */
function* commit(loop: TransactionRetries, work: Work): Coroutine<CommitOutcome> {
  const keys = work.writes.map(({ key }) => key)
  for (;;) {
    const outcome = yield* loop.transact(work)
    if (!outcome.ok) return outcome
    assert(outcome.kind === 'transact', 'a step has no idempotency key')
    const { decision } = outcome
    if (decision.type === 'committed') {
      const [cursor] = decision.results
      assert(cursor?.type === 'written', 'the first write of a step is its cursor')
      return { ok: true, revision: cursor.revision }
    }
    if (decision.why === 'moved') return { ok: false, failure: MOVED }
    const failed = yield* loop.retry(decision.why, keyModesOf([], keys))
    if (failed !== undefined) return { ok: false, failure: failed }
  }
}
