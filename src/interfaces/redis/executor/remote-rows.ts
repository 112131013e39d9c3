import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { toBytes } from '../../../client/redis/byte-string.ts'
import { ELSEWHERE } from '../../../client/redis/call.ts'
import type { FetchMode } from '../../../client/redis/messages.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import { ITEMS_PER_STEP } from '../../../client/redis/steps.ts'
import type { MayHold } from '../../../client/routing/calls/types.ts'
import { lengthOf } from '../engine/rows.ts'
import { interrupt, tooLargeText } from '../evaluation/call-runner.ts'
import { type CommittedKey, pagesAround, type RowSource } from '../evaluation/draft.ts'
import type { FetchedKey, FetchedRows } from '../evaluation/fetched-rows.ts'
import { HeldValues, keptBytesMaxOf } from '../evaluation/held-values.ts'
import { TOO_SLOW } from '../evaluation/inline-limit.ts'
import type { AsyncRows } from '../long-calls/long-call.ts'
import type { ExecutorDeps } from './deps.ts'
import { forAll } from './partition-client.ts'

type Done = (failed: Failure | undefined) => void

export interface RemoteKey extends CommittedKey {
  /** The log index at which the key was read. */
  readonly applied: number
  /** That of its log at that index. Version 7 has none. */
  readonly stamp?: Stamp | undefined
  readonly absentSince: number
}

export interface KeyFetch {
  readonly storedKeys: Iterable<ByteString>
  readonly mode: FetchMode
  onKey(storedKey: ByteString, fetched: FetchedKey, rows: FetchedRows): void
  /** Ends the fetch early if it returns a failure. */
  failure?(): Failure | undefined
  /** Ends the fetch early, without a failure, if it returns true. */
  isEnough?(): boolean
}

const KEYS_PER_FETCH_MAX = 1_024
const MISSING_KEYS_MAX = 4_096
const PAGES_PER_FETCH_MAX = 4_096
const ABSENT = { revision: 0, head: undefined, pageSet: '', applied: 0, absentSince: 0 }
const LARGE_BYTES = 1024 * 1024

function absentKey(storedKey: ByteString): RemoteKey {
  return { ...ABSENT, storedKey, key: toBytes(storedKey), pages: undefined }
}

/** Only a worker can wait for an omitted value in the middle of a command. */
const leaveToWorker = (): never => interrupt(TOO_SLOW)

export const NO_ROWS: RowSource = {
  time: 0,
  applied: 0,
  load: absentKey,
  loadPage: () => undefined,
  absentSince: () => 0
}

/** Reads keys from the leaders of their partitions, in parallel. */
export function fetchKeys({ client, settings }: ExecutorDeps, request: KeyFetch, done: Done): void {
  const fetchFrom = (group: GroupId, keys: readonly ByteString[], onEnded: Done): void => {
    const storedKeys = keys.slice(0, KEYS_PER_FETCH_MAX)
    client.fetch(group, { storedKeys, pages: [], mode: request.mode }, (answer) => {
      if (!answer.ok) return onEnded(answer.failure)
      const rows = answer.value
      for (const [at, fetched] of rows.keys.entries()) request.onKey(keys[at] ?? '', fetched, rows)
      const failed = request.failure?.()
      if (failed !== undefined || rows.keys.length >= keys.length || request.isEnough?.())
        onEnded(failed)
      else fetchFrom(group, keys.slice(rows.keys.length), onEnded)
    })
  }
  const remaining = request.storedKeys[Symbol.iterator]()
  const fetchSome = (): void => {
    const some: ByteString[] = []
    for (let key = remaining.next(); !key.done; key = remaining.next())
      if (some.push(key.value) === ITEMS_PER_STEP) break
    const groups = Map.groupBy(some, (key) => settings.layout.groupOfStored(key))
    const onEnded: Done = (failed) =>
      failed === undefined && some.length === ITEMS_PER_STEP && !request.isEnough?.()
        ? fetchSome()
        : done(failed)
    forAll(groups, ([group, keys], onFetched) => fetchFrom(group, keys, onFetched), onEnded)
  }
  fetchSome()
}

/**
 * Supplies an evaluation with rows fetched from the leaders of any partitions. An evaluation that
 * needs an unfetched row must be discarded, and repeated after `fetchMissing`. The rows are from
 * different moments, so the result counts only if their revisions are confirmed afterwards.
 */
export class RemoteRows implements RowSource, AsyncRows {
  /** The earliest time of any fetch. No fetched key had expired by then. */
  time = Number.POSITIVE_INFINITY
  readonly applied = 0
  /** Set when a key is found to have changed since it was fetched. */
  isOutdated = false
  /** Why rows could not be supplied to a long call, unless they are outdated. */
  failure: Failure | undefined
  /** Whether all fetches had a stamp. */
  hasStamps = true
  readonly #deps: ExecutorDeps
  readonly #mayHold: MayHold
  readonly #keys = new Map<ByteString, RemoteKey>()
  readonly #missingKeys: ByteString[] = []
  #missingPage: { readonly owner: CommittedKey; readonly page: number } | undefined
  /**
   * An evaluation is interrupted once it has asked for this many unfetched keys. The limit then
   * doubles, up to MISSING_KEYS_MAX.
   */
  #missingKeysMax = 1
  /**
   * Grows whenever a page is missing, so that a call that reads a whole collection is evaluated
   * only a few times.
   */
  #pagesPerFetch = 4
  /** Counts the fetched pages too. */
  readonly #held: HeldValues

  /** A fetch fails once `mayHold` has refused the size of all rows. */
  constructor(deps: ExecutorDeps, mayHold: MayHold) {
    this.#deps = deps
    this.#mayHold = mayHold
    this.#held = new HeldValues(keptBytesMaxOf(deps.replyBytesMax))
  }

  get isLarge(): boolean {
    return this.#held.bytes >= LARGE_BYTES
  }

  get hasOmittedValues(): boolean {
    return this.#held.hasOmitted
  }

  get tooLarge(): Failure {
    return failure('too_large', tooLargeText(this.#deps.replyBytesMax))
  }

  /** Whether the call may hold rows, or a reply, of this size. */
  mayHold(bytes: number): boolean {
    return bytes <= this.#deps.replyBytesMax && this.#mayHold(bytes)
  }

  get keys(): readonly RemoteKey[] {
    return [...this.#keys.values()]
  }

  get storedKeys(): readonly ByteString[] {
    return [...this.#keys.keys()]
  }

  /**
   * Reports an unfetched key as absent, so that the evaluation continues and reveals which other
   * keys it needs. Otherwise `SORT BY` or a looping script would restart for each key.
   */
  load(storedKey: ByteString): RemoteKey {
    const fetched = this.#keys.get(storedKey)
    if (fetched !== undefined) return fetched
    if (this.#missingKeys.push(storedKey) < this.#missingKeysMax) return absentKey(storedKey)
    this.#missingKeysMax = Math.min(MISSING_KEYS_MAX, 2 * this.#missingKeysMax)
    return interrupt(ELSEWHERE)
  }

  fetched(storedKey: ByteString): RemoteKey | undefined {
    return this.#keys.get(storedKey)
  }

  /** Saves fetching the key. The result of an evaluation then counts only if it is committed. */
  assumeAbsent(storedKey: ByteString): void {
    this.#keys.set(storedKey, absentKey(storedKey))
  }

  loadPage(owner: CommittedKey, page: number): never {
    this.#missingPage = { owner, page }
    return interrupt(ELSEWHERE)
  }

  absentSince({ storedKey }: CommittedKey): number {
    return this.load(storedKey).absentSince
  }

  loadKeys(...[storedKeys, done]: Parameters<AsyncRows['loadKeys']>): void {
    const missing = storedKeys.filter((storedKey) => !this.#keys.has(storedKey))
    this.fetch(missing, (failed) => {
      this.failure = failed
      if (failed !== undefined) return done(undefined)
      let bytes = 0
      const keys: RemoteKey[] = []
      for (const storedKey of storedKeys) {
        if (bytes >= LARGE_BYTES) break
        const key = this.load(storedKey)
        keys.push(key)
        bytes += key.head === undefined ? 0 : lengthOf(key.head)
      }
      this.#withOmittedValues(keys, done)
    })
  }

  /**
   * Fetches the omitted values again. They are not kept, because the worker keeps what it needs.
   */
  #withOmittedValues(keys: readonly RemoteKey[], done: Parameters<AsyncRows['loadKeys']>[1]): void {
    const storedKeys = keys.filter(({ head }) => head?.outline).map(({ storedKey }) => storedKey)
    if (storedKeys.length === 0) return done(keys)
    const whole = new Map<ByteString, FetchedKey>()
    const onKey: KeyFetch['onKey'] = (storedKey, fetched) => {
      this.isOutdated ||= fetched.revision !== this.#keys.get(storedKey)?.revision
      whole.set(storedKey, fetched)
    }
    fetchKeys(this.#deps, { storedKeys, mode: 'heads', onKey }, (failed) => {
      this.failure = failed
      if (failed !== undefined || this.isOutdated) return done(undefined)
      done(keys.map((key) => whole.get(key.storedKey) ?? key))
    })
  }

  /** The pages are not kept, because the worker keeps them. */
  loadPages(...[storedKey, pages, done]: Parameters<AsyncRows['loadPages']>): void {
    const owner = this.load(storedKey)
    owner.pages ??= new Map()
    const loaded = owner.pages
    const onFetched: Done = (failed) => {
      this.failure = failed
      if (failed !== undefined || this.isOutdated) return done(undefined)
      const rows = pages.map((page) => loaded.get(page))
      for (const page of pages) loaded.delete(page)
      done(rows)
    }
    const missing = pages.filter((page) => !loaded.has(page))
    if (missing.length === 0) onFetched(undefined)
    else this.#fetchListedPages(owner, missing, onFetched)
  }

  /**
   * Fetches rows that the last evaluation was missing. Returns false, without calling `done`, if
   * none were missing.
   */
  fetchMissing(done: Done): boolean {
    const keys = this.#missingKeys.splice(0)
    const missing = this.#missingPage
    this.#missingPage = undefined
    if (keys.length > 0) this.fetch(keys, done)
    else if (missing !== undefined) this.#fetchPages(missing.owner, missing.page, done)
    else return false
    return true
  }

  /**
   * Like `fetch`, but stops once a value is omitted. A call that needs all values is then refused
   * without waiting for the rest, and any other call fetches the rest as missing keys.
   */
  prefetch(storedKeys: Iterable<ByteString>, done: Done): void {
    this.fetch(storedKeys, done, () => this.hasOmittedValues)
  }

  fetch(storedKeys: Iterable<ByteString>, done: Done, isEnough = (): boolean => false): void {
    const onKey: KeyFetch['onKey'] = (storedKey, fetched, rows) => {
      const { time, applied, stamp } = rows
      this.hasStamps &&= stamp !== undefined
      this.time = Math.min(this.time, time)
      const head = fetched.head && this.#held.admit(fetched.head, leaveToWorker)
      if (this.#sizeFailure !== undefined) return
      const key = toBytes(storedKey)
      this.#keys.set(storedKey, {
        ...fetched,
        head,
        storedKey,
        key,
        pages: undefined,
        applied,
        stamp
      })
    }
    const request = { storedKeys, mode: 'heads', onKey, isEnough } as const
    fetchKeys(this.#deps, { ...request, failure: () => this.#sizeFailure }, done)
  }

  /** Reads all revisions again, and sets `isOutdated` if a key may have changed. */
  confirmInVersion7(done: Done): void {
    const onKey: KeyFetch['onKey'] = (storedKey, { revision, absentSince }) => {
      const first = this.#keys.get(storedKey)
      if (first?.revision !== revision || absentSince > first.applied) this.isOutdated = true
    }
    fetchKeys(this.#deps, { storedKeys: this.storedKeys, mode: 'revisions', onKey }, done)
  }

  #fetchPages(owner: CommittedKey, missing: number, done: Done): void {
    const pages = pagesAround(missing, this.#pagesPerFetch, owner.pages)
    this.#pagesPerFetch = Math.min(PAGES_PER_FETCH_MAX, 2 * this.#pagesPerFetch)
    this.#fetchListedPages(owner, pages, done)
  }

  #fetchListedPages(owner: CommittedKey, pages: readonly number[], done: Done): void {
    const { client, settings } = this.#deps
    const query = { storedKeys: [owner.storedKey], pages, mode: 'revisions' } as const
    client.fetch(settings.layout.groupOfStored(owner.storedKey), query, (answer) => {
      if (!answer.ok) return done(answer.failure)
      const rows = answer.value
      this.isOutdated ||= rows.keys[0]?.revision !== owner.revision
      for (const [at, bytes] of rows.pages.entries()) {
        owner.pages?.set(pages[at] as number, bytes)
        this.#held.bytes += bytes?.length ?? 0
      }
      const rest = pages.slice(rows.pages.length)
      if (rest.length === 0 || this.isOutdated || this.#sizeFailure) done(this.#sizeFailure)
      else this.#fetchListedPages(owner, rest, done)
    })
  }

  get #sizeFailure(): Failure | undefined {
    return this.mayHold(this.#held.bytes) ? undefined : this.tooLarge
  }
}
