import type { Random } from '../../../../src/base/platform/random.ts'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import type { Stamp } from '../../../../src/base/protocol/history/stamp.ts'
import { spanOfPrefix } from '../../../../src/base/protocol/reads/scan.ts'
import type { WatchedChange } from '../../../../src/base/protocol/reads/watch.ts'
import {
  type ChangeFeed,
  type FeedItem,
  openFeed
} from '../../../../src/client/operations/changes/change-feed.ts'
import { allGroups } from '../../../../src/client/operations/moments/call-all.ts'
import { formatMomentCursor } from '../../../../src/client/operations/moments/moment-cursor.ts'
import { pick } from '../../../../src/testing/simulation/draws.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import type { CommittedChange } from '../../../support/simulation/invariants/changes.ts'
import { keyNameOf } from '../../../support/simulation/invariants/transaction-parts.ts'
import { drawHost, type Host } from '../watch-hosts.ts'
import { checkEqual, describeVersion, type Reference } from './reference.ts'

const TIMEOUT_MS = 4_000
const POLLS_PER_MOVE = 40

/**
 * Follows the change feed of a prefix, and resumes it on other hosts. Each batch must have exactly
 * the changes between the last cursor and its own, in order and with their previous values.
 */
export class CheckedFeed {
  readonly #reference: Reference
  readonly #random: Random
  readonly #prefix: string
  #open: { readonly feed: ChangeFeed; readonly host: Host; isCovered(): boolean } | undefined
  /** Undefined before the first cursor, and after the history has lost it. */
  #last: Stamp | undefined
  /** The keys so far, while the feed delivers its initial state. */
  #loaded: Map<string, WatchedChange> | undefined

  constructor(reference: Reference, random: Random, prefix: string) {
    this.#reference = reference
    this.#random = random
    this.#prefix = prefix
  }

  /** Whether the feed has delivered all changes up to `stamp`. */
  hasReached(stamp: Stamp): boolean {
    return this.#last !== undefined && this.#between(this.#last, stamp).length === 0
  }

  /** Checks all items that have arrived. */
  poll(mayMove: boolean): void {
    const moves = mayMove && this.#random.below(POLLS_PER_MOVE) === 0
    if (moves || !this.#open?.host.isAlive()) this.#move()
    if (this.#open === undefined) return
    const { feed, isCovered } = this.#open
    for (let item = feed.take(); item !== undefined; item = feed.take()) this.#take(item)
    const { failure } = feed
    if (failure === undefined) return
    this.#reference.checkFailure('a feed', failure, isCovered())
    if (failure.code === 'compacted') this.#last = undefined
    this.close()
  }

  /** Starts over at the oldest moment of the history. */
  rewind(): void {
    this.close()
    this.#last = this.#reference.oldest
  }

  close(): void {
    this.#open?.feed.close()
    this.#open = undefined
    this.#loaded = undefined
  }

  #move(): void {
    this.close()
    const host = drawHost(this.#reference.cluster, this.#random)
    if (host?.context.view === undefined) return
    const { context, preferredNode } = host
    const { map } = host.context.view
    if (this.#random.below(2) === 0) this.#last ??= this.#reference.oldest
    const spec = {
      span: spanOfPrefix(utf8(this.#prefix)),
      groupsOf: allGroups,
      timeoutMs: TIMEOUT_MS,
      initial: this.#random.below(2) === 0,
      ...pick(this.#random, [{}, { bufferBytes: 2_000 }]),
      ...(this.#last !== undefined && { from: formatMomentCursor(map, this.#last) }),
      ...(preferredNode !== undefined && { preferredNode })
    }
    const isCovered = this.#reference.trackCoverage(() => this.#last ?? 0)
    this.#open = { feed: openFeed(context, spec, () => {}), host, isCovered }
    this.#open.feed.start()
  }

  #take(item: FeedItem): void {
    this.#reference.cluster.sim.trace(`feed ${item.type} ${item.cursor}`)
    // While its initial state is outstanding, a feed reports progress without a position.
    if (item.type === 'progress' && item.cursor === '') return
    if (item.type === 'reset') {
      if (this.#open?.isCovered()) throw new Violation('a feed within the history was reset')
      this.#loaded = new Map()
    }
    if (this.#loaded !== undefined) this.#load(this.#loaded, item)
    else if (this.#last !== undefined) this.#checkBatch(this.#last, item)
    else if (item.type !== 'progress') throw new Violation(`a feed began with ${item.type}`)
    this.#last = this.#loaded === undefined ? item.stamp : undefined
  }

  #checkBatch(after: Stamp, { stamp, changes }: FeedItem): void {
    if (stamp < after) throw new Violation(`a feed went back from ${after} to ${stamp}`)
    const actual = changes.map((change) =>
      describeChange({ ...change, key: keyNameOf(change.key) }, [change.previous, change])
    )
    const expected = this.#between(after, stamp).map((change) =>
      describeChange(change, [change.previous?.record, change.record])
    )
    checkEqual(`the feed from ${after} to ${stamp}`, actual, expected)
    if (stamp > after) this.#reference.onShown(stamp)
    this.#reference.compared['changes of feeds'] += changes.length
  }

  #load(loaded: Map<string, WatchedChange>, { type, stamp, changes }: FeedItem): void {
    for (const change of changes) {
      if (change.value === undefined) loaded.delete(keyNameOf(change.key))
      else loaded.set(keyNameOf(change.key), change)
    }
    if (type !== 'synced') return
    const reference = this.#reference
    const expected = reference.changes
      .keysAt(stamp)
      .filter(({ key }) => key.startsWith(this.#prefix))
      .map(({ key, record }) => `${key} ${describeVersion(record)}`)
    const actual = Array.from(loaded, ([key, change]) => `${key} ${describeVersion(change)}`)
    checkEqual(`the initial state of a feed at ${stamp}`, actual.sort(), expected.sort())
    reference.compared['initial states of feeds']++
    this.#loaded = undefined
  }

  #between(after: Stamp, upTo: Stamp): CommittedChange[] {
    const { changes } = this.#reference
    const isWanted = ({ stamp, key }: CommittedChange): boolean =>
      stamp > after && stamp <= upTo && key.startsWith(this.#prefix)
    return [...changes.groups()]
      .flatMap((group) => changes.of(group).filter(isWanted))
      .sort((a, b) => a.stamp - b.stamp || a.group - b.group)
  }
}

function describeChange(
  {
    stamp,
    key,
    revision,
    expired
  }: Pick<WatchedChange, 'stamp' | 'revision' | 'expired'> & { key: string },
  versions: readonly Parameters<typeof describeVersion>[0][]
): string {
  const verb = expired ? 'expires' : 'changes'
  const [before, after] = versions.map(describeVersion)
  return `${stamp}: ${key} ${verb} at ${revision} from ${before} to ${after}`
}
