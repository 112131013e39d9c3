import { probe } from '../../../base/platform/code-probe.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { KEY_BYTES_MAX } from '../../../base/protocol/limits.ts'
import type { PageSet } from '../../../base/protocol/redis/pages.ts'
import { toByteString, toBytes } from '../../../client/redis/byte-string.ts'
import { type Call, ELSEWHERE } from '../../../client/redis/call.ts'
import type { KeyLayout } from '../../../client/redis/key-layout.ts'
import type { Program } from '../../../client/redis/messages.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import type { ReadView } from '../../../core/replication/partition/read-view.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import type { Responder } from '../../../core/replication/replies.ts'
import type { SpaceDeps } from '../../../core/replication/writes/disk-space.ts'
import { pageKey } from '../../../core/state/redis/pages.ts'
import { resultUnlessDamaged, runUnlessDamaged } from '../../../core/state/rows/damage.ts'
import { dataLookup } from '../../../core/state/rows/row-keys.ts'
import type { UsedRow } from '../../../core/state/rows/rows.ts'
import type { WriteBackCache } from '../../../core/storage/write-back-cache.ts'
import { interrupt } from '../evaluation/call-runner.ts'
import type { RowSource } from '../evaluation/draft.ts'
import { Evaluation } from '../evaluation/evaluation.ts'
import { TimeSequence } from '../evaluation/time-sequence.ts'
import { SLICE_MS } from '../evaluation/time-slices.ts'
import type { LongCallDeps } from '../long-calls/long-call.ts'
import { LocalRows } from './local-rows.ts'

export interface PrefetchDeps extends LongCallDeps {
  readonly nodeReplicas: Omit<SpaceDeps, 'get'> & {
    readonly isStopped: boolean
    get(group: GroupId): Replica | undefined
    readonly cache: Pick<WriteBackCache, 'isCold' | 'hasInMemory' | 'prefetch'>
  }
}

/** Each item is fetched before the next is computed. */
type Rounds = Iterator<readonly UsedRow[], void>

/** A lookup in a tree needs one page in each of its first trials. Later ones walk along leaves. */
const LOOKUP_TRIALS = 4
/** From then on, each trial fetches four times as many consecutive pages as the one before. */
const TRIALS_MAX = LOOKUP_TRIALS + 5
/** Beyond this many waiting reads, further ones keep their admission, which limits their number. */
const PARKED_MAX = 2_048

const keyRow = ({ group }: Replica, storedKey: ByteString): UsedRow => ({
  group,
  key: dataLookup(toBytes(storedKey)),
  part: 'whole'
})

const pageRows = ({ group }: Replica, pageSet: PageSet, pages: readonly number[]): UsedRow[] =>
  pages.map((page) => ({ group, key: pageKey(pageSet, page), part: 'whole' }))

const isValidKey = ({ length }: ByteString): boolean => length <= KEY_BYTES_MAX

const pageSetOf = (replica: Replica, storedKey: ByteString): PageSet | undefined =>
  replica.tryPeek()?.peekHead(toBytes(storedKey))?.attributes?.pageSet

/**
 * While reads wait for the disk, has other threads fetch the rows that a leader is about to read
 * for Redis. That changes only timing: a row that is missed here is read while the main thread
 * waits. Each method calls `done` at once if there is nothing to fetch, and never after the node
 * stops.
 */
export class CallPrefetcher {
  readonly #deps: PrefetchDeps
  #parkedCount = 0

  constructor(deps: PrefetchDeps) {
    this.#deps = deps
  }

  get isCold(): boolean {
    return this.#deps.nodeReplicas.cache.isCold
  }

  /** A read passes its `responder`, so that reads of cached keys need not wait behind it. */
  forCalls(
    replica: Replica,
    request: { readonly program: Program; readonly layout: KeyLayout; responder?: Responder },
    done: () => void
  ): void {
    const { program, layout, responder } = request
    let isParked = false
    const isWaiting = this.#fetch(this.#rowsOfCalls(replica, program.runs.flat(), layout), () => {
      if (isParked) this.#parkedCount--
      done()
    })
    if (!isWaiting || responder === undefined || this.#parkedCount >= PARKED_MAX) return
    isParked = true
    this.#parkedCount++
    responder.park?.()
  }

  /** The `pages` are those of the first key. */
  forRows(
    replica: Replica,
    storedKeys: readonly ByteString[],
    pages: readonly number[],
    done: () => void
  ): void {
    if (!this.isCold) return done()
    function* rounds(): Rounds {
      const keys = storedKeys.filter(isValidKey)
      yield keys.map((key) => keyRow(replica, key))
      const pageSet = pages.length > 0 && keys[0] !== undefined && pageSetOf(replica, keys[0])
      if (pageSet) yield pageRows(replica, pageSet, pages)
    }
    this.#fetch(rounds(), done)
  }

  /** Returns whether `done` is called later. */
  #fetch(rounds: Rounds, done: () => void): boolean {
    const { nodeReplicas } = this.#deps
    const resume = (): void => {
      if (!nodeReplicas.isStopped) runUnlessDamaged(() => this.#fetch(rounds, done))
    }
    const next = () => resultUnlessDamaged(() => rounds.next())?.value
    for (let rows = next(); rows; rows = next()) {
      if (!nodeReplicas.cache.prefetch(rows, resume)) continue
      probe('redis: a call waits for the disk')
      return true
    }
    done()
    return false
  }

  /** The arguments name the keys. Only a trial evaluation finds the pages of collections. */
  *#rowsOfCalls(replica: Replica, calls: readonly Call[], layout: KeyLayout): Rounds {
    const keys = calls.map((call) => this.#keysOf(call, layout, replica))
    const named = [...new Set(keys.flat())].map((key) => keyRow(replica, key))
    const fetched = new Set(named.map(({ key }) => toByteString(key)))
    yield named
    let pending = calls.filter((_, i) => keys[i]?.some((key) => pageSetOf(replica, key)))
    for (let trial = 1; trial <= TRIALS_MAX && pending.length > 0; trial++) {
      const view = replica.tryRead()
      if (view === undefined) return
      const pageCount = 4 ** Math.max(0, trial - LOOKUP_TRIALS)
      const source = new TrialRows(this.#deps, { replica, view, fetched, pageCount })
      pending = this.#try(pending, source, layout)
      if (source.missing.length === 0) return
      for (const { key } of source.missing) fetched.add(toByteString(key))
      yield source.missing
    }
  }

  /** Evaluates `calls` without any effect, and returns those that met a row on the disk. */
  #try(calls: readonly Call[], source: TrialRows, layout: KeyLayout): Call[] {
    const { clock, inlineUnitsMax } = this.#deps
    const times = new TimeSequence()
    const options = { source, layout, times, isReadOnly: false, inlineUnitsMax }
    const evaluation = new Evaluation(this.#deps, options)
    return calls.filter((call) => {
      if (clock.monotonic() - evaluation.startedAt >= SLICE_MS / 2) return true
      const missingCount = source.missing.length
      evaluation.run(call, '')
      return source.missing.length > missingCount
    })
  }

  #keysOf(call: Call, layout: KeyLayout, { group }: Replica): ByteString[] {
    return call.commands
      .flatMap((argv) => this.#deps.commands.keysOf(argv))
      .map((key) => layout.storedKey(call.database, key))
      .filter((key) => isValidKey(key) && layout.groupOfStored(key) === group)
  }
}

interface Trial {
  readonly replica: Replica
  readonly view: ReadView
  /** The row keys that earlier rounds have fetched. */
  readonly fetched: ReadonlySet<ByteString>
  /** How many consecutive pages to fetch for one that is missing. */
  readonly pageCount: number
}

/** Interrupts a call at the first row that may be only on the disk. */
class TrialRows implements RowSource {
  readonly time: number
  readonly applied: number
  readonly missing: UsedRow[] = []
  readonly #cache: PrefetchDeps['nodeReplicas']['cache']
  readonly #trial: Trial
  readonly #rows: LocalRows

  constructor({ nodeReplicas }: PrefetchDeps, trial: Trial) {
    this.#cache = nodeReplicas.cache
    this.#trial = trial
    this.#rows = new LocalRows(trial.replica, trial.view, true)
    this.time = this.#rows.time
    this.applied = this.#rows.applied
  }

  load(...[storedKey, group]: Parameters<RowSource['load']>) {
    const { replica } = this.#trial
    const rows = group === replica.group ? [keyRow(replica, storedKey)] : []
    if (this.#isMissing(rows)) this.#stopFor(rows)
    return this.#rows.load(storedKey, group)
  }

  loadPage(...[owner, page]: Parameters<RowSource['loadPage']>) {
    const { replica, pageCount } = this.#trial
    if (this.#isMissing(pageRows(replica, owner.pageSet, [page]))) {
      const pages = Array.from({ length: pageCount }, (_, i) => page + i)
      this.#stopFor(pageRows(replica, owner.pageSet, pages))
    }
    return this.#rows.loadPage(owner, page)
  }

  absentSince(...[key]: Parameters<RowSource['absentSince']>): number {
    return this.#rows.absentSince(key)
  }

  #isMissing(rows: readonly UsedRow[]): boolean {
    const { fetched } = this.#trial
    return !this.#cache.hasInMemory(rows.filter(({ key }) => !fetched.has(toByteString(key))))
  }

  #stopFor(rows: readonly UsedRow[]): never {
    this.missing.push(...rows)
    return interrupt(ELSEWHERE)
  }
}
