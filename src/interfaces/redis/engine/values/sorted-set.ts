import type { ByteString } from '../../../../client/redis/reply.ts'
import { hashOf, type ScanPage, SMALL_COLLECTION_SIZE_MAX, scanByHash } from './dictionary.ts'
import type { PagedValue } from './paged-value.ts'
import { Tree } from './tree.ts'

export type ScoredMember = readonly [score: number, member: ByteString]

type IndexEntry = readonly [hash: number, member: ByteString, score: number]

type OrderedMembers = Pick<
  Tree<ScoredMember>,
  'size' | 'slice' | 'from' | 'lowerBound' | 'upperBound'
>

/**
 * Stores members in a tree ordered by score, then member. Once that tree no longer fits in the
 * key's own row, a second tree maps members to scores.
 */
export class SortedSet {
  readonly #ordered: Tree<ScoredMember>
  readonly #index: Tree<IndexEntry>

  constructor(value: PagedValue) {
    this.#ordered = new Tree(value, 0, 2)
    this.#index = new Tree(value, 1, 2)
  }

  get ordered(): OrderedMembers {
    return this.#ordered
  }

  get size(): number {
    return this.#ordered.size
  }

  /** Requires: the rank exists. */
  at(rank: number): ScoredMember {
    return this.#ordered.at(rank) as ScoredMember
  }

  score(member: ByteString): number | undefined {
    if (this.#isIndexed) return this.#index.get([hashOf(member), member])?.[2]
    const rank = this.#ordered.indexOf(1, member)
    return rank < 0 ? undefined : this.at(rank)[0]
  }

  /** Requires: `previous` is the member's current score, or undefined if the member is new. */
  set(member: ByteString, score: number, previous: number | undefined): void {
    if (previous !== undefined) this.#ordered.delete([previous, member])
    // Adding 0 turns -0 into 0.
    const item: ScoredMember = [score + 0, member]
    this.#ordered.put(item)
    if (this.#isIndexed) this.#addToIndex(item)
    else if (this.#ordered.width > 0) {
      for (const each of this.#ordered.slice()) this.#addToIndex(each)
    }
  }

  delete(member: ByteString): boolean {
    const score = this.score(member)
    if (score === undefined) return false
    this.#ordered.delete([score, member])
    this.#index.delete([hashOf(member), member])
    return true
  }

  remove(start: number, end: number): ScoredMember[] {
    const removed = this.#ordered.remove(start, end)
    for (const [, member] of removed) this.#index.delete([hashOf(member), member])
    return removed
  }

  scan(cursor: number, count: number): ScanPage<ScoredMember> {
    const isSmall = cursor === 0 && this.size <= SMALL_COLLECTION_SIZE_MAX
    if (isSmall || !this.#isIndexed) return { cursor: 0, items: this.#ordered.slice() }
    const page = scanByHash(this.#index, cursor, count)
    return { ...page, items: page.items.map(([, member, score]) => [score, member]) }
  }

  get #isIndexed(): boolean {
    return this.#index.width > 0 || this.#index.size > 0
  }

  #addToIndex([score, member]: ScoredMember): void {
    this.#index.put([hashOf(member), member, score])
  }
}
