import type { Content } from '../../../base/protocol/backup/records.ts'
import { equalBytes, utf8 } from '../../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { errorOf, failure } from '../../../base/protocol/errors.ts'
import { dateOfMoment } from '../../../base/protocol/history/dates.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { KeySpan } from '../../../base/protocol/reads/scan.ts'
import type { KeyMesh } from '../../../client/api/api.ts'
import { groupsOf } from '../../../client/calls/arguments.ts'
import type { CallContext } from '../../../client/operations/call-context.ts'
import { ScanStream } from '../../../client/operations/scans/scan.ts'
import { describeScope } from '../../backup-files/scope.ts'
import { RedisPlacements } from '../../loading/redis-placements.ts'
import { quoteKey } from '../../loading/selection.ts'
import {
  checkTarget,
  type LocatedStore,
  locateStores,
  storeAround
} from '../../loading/stores/locate.ts'
import { actionOf, type OnChange, type StoreContext } from '../../loading/stores/store-restore.ts'
import { StoreSet } from '../../loading/stores/store-set.ts'
import { bytesClient } from '../../moments/bytes-client.ts'
import { ALL_KEYS, momentOf, presentOf, readRecord, refusal } from '../../moments/cluster.ts'
import { hasSameContent } from '../../moments/contents.ts'
import { type Batches, mapBatches } from '../../moments/merge.ts'
import type { OpenCut } from '../../moments/open-cuts.ts'
import { batchesOf, WHOLE_SCAN } from '../../moments/scan-batches.ts'
import { requireWholeAt } from '../../moments/whole-moment.ts'
import { type Choice, hasChoice } from '../choice.ts'
import { Restorer } from '../restore.ts'
import { type Crossing, CrossingSearch, describeCrossing } from './crossings.ts'
import { differencesOf, type KeyPair, recordsOf } from './key-differences.ts'
import { MomentSource, type SourceOptions } from './moment-source.ts'
import { WriteBarrier } from './write-barrier.ts'

export interface MomentRequest extends SourceOptions {
  readonly context: CallContext
  readonly map: ClusterMap
  readonly openCut: OpenCut
  readonly stamp: Stamp
  /** A Redis database takes two, because its keys have two prefixes. */
  readonly choices: readonly Choice[]
  /** Whether to delete what the moment lacks. */
  readonly deletesOthers: boolean
  /** Whether to revert a transaction in part if it also wrote outside the selection. */
  readonly splitsTransactions: boolean
  /** Reports something that cannot be restored. The restore continues with the rest. */
  readonly onSkipped: (message: string) => void
}

export interface RunHooks {
  /**
   * Runs before the first write, when other writers are already kept out. Gets two writes that the
   * restore separates, if the history does not show whether one transaction made them.
   */
  readonly beforeWrites: (crossing: Crossing | undefined) => Promise<void>
  readonly onChange: OnChange
}

interface Part extends Choice {
  readonly job: StoreContext
  readonly past: MomentSource
  readonly stores: readonly LocatedStore[]
  readonly storeSet: StoreSet
}

export const CROSSING_ADVICE =
  'select all its keys with --prefix, revert whole transactions with "keymesh undo", or accept ' +
  'that with --split-transactions'

/**
 * Returns keys and stores to a moment of the history, by writing what differs. Unlike the restore
 * of a file, it raises no counter and ends no lock or watch: the revisions of this cluster stay
 * valid, so these are ordinary writes. A barrier keeps other writers out meanwhile, because a
 * transaction on a restored and an unrestored key would lose one of its writes. Methods reject with
 * KeyMeshError or the signal's reason.
 */
export class MomentRestore {
  /** Matters only if keys are copied into an unused Redis database. */
  readonly placements = new RedisPlacements()
  readonly #request: MomentRequest
  readonly #barrier: WriteBarrier
  readonly #kv: KeyMesh<Uint8Array>
  readonly #restorer: Restorer
  readonly #parts: Part[] = []
  #crossings: CrossingSearch | undefined
  /** Whether `check` found a key that was written since the moment, but has its old value. */
  #hasEqualValues = false
  #onChange: OnChange = () => {}

  constructor(request: MomentRequest) {
    const { context, map, choices, timeoutMs, signal } = request
    const { partitions } = map.settings
    const prefixes = choices.map(({ selection }) => selection.to)
    this.#request = request
    this.#barrier = new WriteBarrier(context, { partitions, prefixes, timeoutMs, signal })
    this.#kv = bytesClient(this.#barrier.context, timeoutMs)
    const target = { cluster: map.clusterId, partitions, prefix: ALL_KEYS, timeoutMs, signal }
    this.#restorer = new Restorer(this.#barrier.context, target)
  }

  /** Must be called first. Takes time in proportion to the changes since the moment. */
  async open(onRewind: (fraction: number) => void = () => {}): Promise<void> {
    const { choices, stamp, splitsTransactions } = this.#request
    await requireWholeAt(this.#request, stamp)
    for (const [i, choice] of choices.entries())
      this.#parts.push(await this.#openPart(choice, (own) => onRewind((i + own) / choices.length)))
    if (splitsTransactions || choices.some(isCopy)) return
    const prefixes = choices.map(({ selection }) => selection.to)
    const stores = this.#parts.flatMap((part) => part.stores)
    this.#crossings = new CrossingSearch({ ...this.#request, since: stamp, prefixes, stores })
  }

  /** Writes nothing. Reports what `run` would change, or rejects with the reason against it. */
  async check(onChange: OnChange): Promise<void> {
    let isFound = false
    for (const part of this.#parts) {
      this.#onChange = (change) => {
        // A copy of something that did not exist would only empty its target.
        isFound ||= !isCopy(part)
        onChange(change)
      }
      for await (const pairs of this.#differences(part))
        for (const { key, saved } of pairs) if (saved) this.placements.add({ ...saved, key })
      await part.storeSet.check()
      isFound ||= await hasChoice(part.past, part)
    }
    if (!isFound) throw notFound(this.#request)
  }

  /** A transaction that `run` may split, unless the request allows that. */
  async findCrossing(): Promise<Crossing | undefined> {
    return await this.#crossings?.find()
  }

  /** Like `findCrossing`, but rejects if the crossing is certain. */
  async checkCrossings(): Promise<Crossing | undefined> {
    const crossing = await this.findCrossing()
    if (!crossing?.isCertain) return crossing
    throw refusal(`${describeCrossing(this.#request.map, crossing)}; ${CROSSING_ADVICE}`)
  }

  /** Rejects unless the caller may restore. */
  authorize(): Promise<void> {
    return this.#restorer.authorize()
  }

  /** Must follow `check`. It compares again, because the keys may have changed meanwhile. */
  async run(hooks: RunHooks): Promise<void> {
    // Leave little of the search for the time in which writers wait.
    await this.checkCrossings()
    await this.#barrier.hold(() => this.#write(hooks))
  }

  async #write({ beforeWrites, onChange }: RunHooks): Promise<void> {
    await beforeWrites(await this.checkCrossings())
    this.#onChange = onChange
    for (const part of this.#parts) {
      await this.#restorer.write(recordsOf(part.past, this.#differences(part, { isWriting: true })))
      await part.storeSet.run({ files: 0, rows: 0, deleted: 0 })
    }
  }

  async #openPart(choice: Choice, onRewind: (fraction: number) => void): Promise<Part> {
    const { stamp, timeoutMs, signal, deletesOthers, onSkipped } = this.#request
    const { selection, named } = choice
    const cluster = { kv: this.#kv, call: { timeout: timeoutMs, signal } }
    // Rows need the descriptor of their table, and files their chunks.
    const store = named?.store.source ?? (await storeAround(cluster, selection.from))?.prefix
    const prefix = store === undefined ? selection.from : utf8(store)
    const past = await this.#sourceAt(stamp, prefix, onRewind)
    const onChange: OnChange = (change) => this.#onChange(change)
    const job = { ...cluster, backup: past, isMoment: true, deletesOthers, onSkipped, onChange }
    if (named !== undefined) await checkTarget(cluster, named.store)
    const stores = named ? [named.store] : await locateStores(job, selection)
    return { ...choice, job, past, stores, storeSet: new StoreSet(job, stores) }
  }

  async #sourceAt(stamp: Stamp, prefix: Uint8Array, onRewind = (_fraction: number) => {}) {
    const { map, timeoutMs, openCut } = this.#request
    const { partitions } = map.settings
    const moment = await openCut({ partitions, prefix, timeoutMs, stamp, onRewind })
    return new MomentSource(this.#barrier.context, moment, this.#request)
  }

  async *#differences(part: Part, { isWriting = false } = {}): Batches<KeyPair> {
    const { map, timeoutMs, signal, deletesOthers } = this.#request
    const { context } = this.#barrier
    const prefix = part.selection.to
    let source: MomentSource | undefined
    const present = async (): Promise<MomentSource> => {
      source ??= await this.#sourceAt(await presentOf(this.#request), prefix)
      return source
    }
    const scanStored = (span: KeySpan) => {
      const groups = groupsOf({ span, prefix }, map.settings.partitions)
      const query = { ...WHOLE_SCAN, groups, span, keysOnly: true, marksLeases: true }
      return batchesOf(new ScanStream(context, query, { timeoutMs }), signal)
    }
    const isStored = async (key: Uint8Array, content: Content): Promise<boolean> => {
      // Writers wait meanwhile, and a redundant write does no harm.
      if (isWriting && !this.#hasEqualValues) return false
      const record = await readRecord({ context, timeoutMs }, key)
      const isEqual = record !== undefined && hasSameContent(content, record)
      this.#hasEqualValues ||= isEqual
      return isEqual
    }
    const { time } = (await momentOf(this.#request)).range
    yield* mapBatches(differencesOf({ ...part, time, scanStored, isStored, present }), (all) => {
      const pairs = all.filter(({ saved }) => deletesOthers || saved !== undefined)
      for (const { key, saved, stored } of pairs)
        this.#onChange({ action: actionOf(saved, stored), kind: 'key', name: key })
      return pairs
    })
  }
}

export const isCopy = ({ selection }: Choice): boolean => !equalBytes(selection.from, selection.to)

function notFound({ choices, map, stamp }: MomentRequest): Error {
  const missing = choices.map(({ selection, named }) =>
    named === undefined
      ? `no key that begins with ${quoteKey(selection.from)}`
      : `no ${describeScope(named.scope)} below ${JSON.stringify(named.store.source)}`
  )
  const time = new Date(dateOfMoment(map, stamp)).toISOString()
  const message = `at ${time} there was ${missing.join(' and ')}; check the name and the time`
  return errorOf(failure('not_found', message))
}
