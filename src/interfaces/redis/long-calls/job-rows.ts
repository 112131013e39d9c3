import { assert } from '../../../base/platform/assert.ts'
import type { Clock } from '../../../base/platform/clock.ts'
import { toBytes } from '../../../client/redis/byte-string.ts'
import { completed, type Outcome } from '../../../client/redis/call.ts'
import { type ByteString, errorReply } from '../../../client/redis/reply.ts'
import { interrupt, type Permission, tooMuchWorkText } from '../evaluation/call-runner.ts'
import {
  type CommittedKey,
  type PageMap,
  pagesAround,
  type RowSource
} from '../evaluation/draft.ts'
import {
  ABSENT_KEY,
  FETCHED_ROWS,
  type FetchedKey,
  type FetchedRows
} from '../evaluation/fetched-rows.ts'
import { HeldValues, keptBytesMaxOf } from '../evaluation/held-values.ts'
import { isCounterKey } from '../evaluation/message-counters.ts'
import type { Answer, Job, PermissionCheck, Question } from './job.ts'

/** Waits for the node's answer. Throws an Interruption if the job has been cancelled. */
export type Ask = (question: Question) => Answer

/** Bounds the time that the node needs for one answer. */
const ITEMS_PER_QUESTION_MAX = 1_024
const READ_AHEAD_PAGES_MAX = 1_024
const READ_AHEAD_PAGES_PER_MISS = 8
/** The memory of a key in both threads, for comparison with the limit of a reply. */
const KEY_MEMORY_BYTES = 512
/** Guessing begins only after questions about single keys have taken this long. */
const WAITED_MS_MIN = 200
const GUESSING_RUNS_MAX = 2

/**
 * The rows and permissions of a job, which it asks the node for. Each question waits for a turn of
 * the node's event loop. Once that takes most of the time, a run guesses that further keys are
 * absent and permitted. `verifyGuesses` then asks about them in bulk.
 */
export class JobRows implements RowSource {
  readonly time: number
  readonly applied: number
  readonly #ask: Ask
  readonly #clock: Clock
  readonly #bytesMax: number
  readonly #tooMany: Outcome
  readonly #held: HeldValues
  readonly #keys = new Map<ByteString, FetchedKey | Outcome>()
  readonly #pages = new Map<ByteString, PageMap>()
  /** The empty text stands for a permitted access. */
  readonly #denials = {
    read: new Map<ByteString, ByteString>(),
    write: new Map<ByteString, ByteString>()
  }
  readonly #guessedKeys: ByteString[] = []
  readonly #guessedChecks: PermissionCheck[] = []
  #runs = 1
  #runStartedAt: number
  #waitedMs = 0
  #isGuessing = false
  #pageQuestions = 0
  #pageBytes = 0

  constructor(job: Job, ask: Ask, clock: Clock) {
    this.time = job.time
    this.applied = job.applied
    this.#bytesMax = job.replyBytesMax
    this.#held = new HeldValues(keptBytesMaxOf(job.replyBytesMax))
    const keysMax = Math.ceil(job.replyBytesMax / KEY_MEMORY_BYTES)
    const maximum = `${keysMax} keys, with values of ${job.replyBytesMax} bytes`
    this.#tooMany = completed(errorReply(tooMuchWorkText(maximum)))
    this.#ask = ask
    this.#clock = clock
    this.#runStartedAt = clock.monotonic()
  }

  load(storedKey: ByteString): CommittedKey {
    const { revision, head, pageSet } = this.#key(storedKey)
    const pages = this.#pages.get(storedKey)
    return { storedKey, key: toBytes(storedKey), revision, head, pageSet, pages }
  }

  absentSince({ storedKey }: CommittedKey): number {
    // A guess does not include this index.
    if (this.#keys.get(storedKey) === ABSENT_KEY) this.#askKeys([storedKey])
    return this.#key(storedKey).absentSince
  }

  /** Also loads the pages with similar numbers: the more have been missing, the more. */
  loadPage({ storedKey, pages: known }: CommittedKey, page: number): Uint8Array | undefined {
    const loaded = known as PageMap
    this.#pages.set(storedKey, loaded)
    const hasRoom = this.#pageBytes < this.#bytesMax / 2
    const readAhead = hasRoom
      ? Math.min(READ_AHEAD_PAGES_MAX, READ_AHEAD_PAGES_PER_MISS * this.#pageQuestions++)
      : 0
    const pages = pagesAround(page, readAhead, loaded)
    const rows = rowsOf(this.#ask({ type: 'pages', storedKey, pages }))
    for (const [at, bytes] of rows.pages.entries()) {
      loaded.set(pages[at] as number, bytes)
      this.#pageBytes += bytes?.length ?? 0
    }
    return loaded.get(page)
  }

  denial(permission: Permission, storedKey: ByteString): ByteString | undefined {
    const denials = this.#denials[permission]
    if (!denials.has(storedKey)) {
      const check = [permission, storedKey] as const
      denials.set(storedKey, '')
      if (this.#isGuessing) this.#guessedChecks.push(check)
      else this.#askSingle(() => this.#askDenials([check]))
    }
    return denials.get(storedKey) || undefined
  }

  /** Ends a run. If this returns false, the call must run again, with what is known now. */
  verifyGuesses(): boolean {
    const arePermitted = this.#askDenials(this.#guessedChecks.splice(0))
    const areAbsent = this.#askKeys(this.#guessedKeys.splice(0))
    this.#runs++
    this.#runStartedAt = this.#clock.monotonic()
    this.#waitedMs = 0
    this.#isGuessing = false
    return arePermitted && areAbsent
  }

  #key(storedKey: ByteString): FetchedKey {
    if (!this.#keys.has(storedKey)) {
      if (this.#keys.size * KEY_MEMORY_BYTES >= this.#bytesMax) interrupt(this.#tooMany)
      this.#keys.set(storedKey, ABSENT_KEY)
      // A message counter is read last and rarely absent, so a guess would only repeat the call.
      if (this.#isGuessing && !isCounterKey(storedKey)) this.#guessedKeys.push(storedKey)
      else this.#askSingle(() => this.#askKeys([storedKey]))
    }
    const key = this.#keys.get(storedKey) ?? ABSENT_KEY
    return 'type' in key ? interrupt(key) : key
  }

  #askSingle(ask: () => void): void {
    const askedAt = this.#clock.monotonic()
    ask()
    const now = this.#clock.monotonic()
    this.#waitedMs += now - askedAt
    this.#isGuessing =
      this.#runs <= GUESSING_RUNS_MAX &&
      this.#waitedMs >= WAITED_MS_MIN &&
      2 * this.#waitedMs >= now - this.#runStartedAt
  }

  /** Returns whether all keys are absent. */
  #askKeys(all: readonly ByteString[]): boolean {
    let areAbsent = true
    for (let done = 0; done < all.length;) {
      const storedKeys = all.slice(done, done + ITEMS_PER_QUESTION_MAX)
      const answer = this.#ask({ type: 'keys', storedKeys })
      for (const [at, key] of rowsOf(answer).keys.entries()) {
        const storedKey = all[done++] as ByteString
        const head = key.head && this.#held.admit(key.head, this.#reloader(storedKey, key.revision))
        const obstacle = this.#held.bytes > this.#bytesMax ? this.#tooMany : answer.obstacles?.[at]
        this.#keys.set(storedKey, obstacle ?? { ...key, head })
        areAbsent &&= obstacle === undefined && key.revision === 0
      }
      if (this.#held.bytes <= this.#bytesMax) continue
      for (const storedKey of all.slice(done)) this.#keys.set(storedKey, this.#tooMany)
      return false
    }
    return areAbsent
  }

  #reloader(storedKey: ByteString, revision: number): (length: number) => Uint8Array {
    return (length) => {
      if (this.#held.bytes + length > this.#bytesMax) interrupt(this.#tooMany)
      const answer = this.#ask({ type: 'keys', storedKeys: [storedKey] })
      const obstacle = answer.obstacles?.[0]
      if (obstacle !== undefined) interrupt(obstacle)
      const [key] = rowsOf(answer).keys
      assert(key?.head !== undefined && key.revision === revision, 'a change of a key ends its job')
      return key.head.bytes
    }
  }

  /** Returns whether all accesses are permitted. */
  #askDenials(all: readonly PermissionCheck[]): boolean {
    let arePermitted = true
    for (let done = 0; done < all.length;) {
      const checks = all.slice(done, done + ITEMS_PER_QUESTION_MAX)
      for (const denial of this.#ask({ type: 'denials', checks }).texts ?? []) {
        const [permission, storedKey] = all[done++] as PermissionCheck
        this.#denials[permission].set(storedKey, denial ?? '')
        arePermitted &&= denial === undefined
      }
    }
    return arePermitted
  }
}

const rowsOf = ({ rows }: Answer): FetchedRows => FETCHED_ROWS.decode(rows as Uint8Array)
