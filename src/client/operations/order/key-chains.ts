import { equalBytes } from '../../../base/protocol/bytes.ts'

const BUCKETS_MIN = 16
/** A larger table is dropped when it becomes empty. */
const KEPT_BUCKETS_MAX = 4_096

/** The place of `owner` in the chain of one key. Only `KeyChains` writes the fields. */
export interface Link<T> {
  readonly owner: T
  readonly key: Uint8Array
  readonly hash: number
  /** The owner's link for another key. */
  readonly sibling: Link<T> | undefined
  previous: Link<T> | undefined
  next: Link<T> | undefined
  nextInBucket: Link<T> | undefined
  /** Shared by all links of a chain, once it has had two. Their owners may write its field. */
  chain: { progressAt: number } | undefined
}

/**
 * For each key, a list in the order of arrival. The last links form a hash table of their own,
 * because a Map would need a string for the key of every write.
 */
export class KeyChains<T> {
  #buckets = newBuckets<T>(BUCKETS_MIN)
  #keys = 0

  /** Returns the new link, or `sibling` if the owner is the last in that chain already. */
  append(owner: T, key: Uint8Array, sibling: Link<T> | undefined): Link<T> | undefined {
    const hash = hashOf(key)
    let previous = this.#buckets[hash & (this.#buckets.length - 1)]
    while (previous !== undefined && !(previous.hash === hash && equalBytes(previous.key, key)))
      previous = previous.nextInBucket
    if (previous?.owner === owner) return sibling
    const chain = previous && (previous.chain ?? { progressAt: Number.NEGATIVE_INFINITY })
    const next = undefined
    const link = { owner, key, hash, sibling, previous, next, nextInBucket: undefined, chain }
    if (previous !== undefined) {
      previous.chain = chain
      previous.next = link
      this.#delete(previous)
    } else if (++this.#keys > this.#buckets.length) this.#grow()
    this.#insert(link)
    return link
  }

  remove(link: Link<T>): void {
    const { previous, next } = link
    link.previous = undefined
    link.next = undefined
    if (previous !== undefined) previous.next = next
    if (next !== undefined) {
      next.previous = previous
      return
    }
    this.#delete(link)
    if (previous !== undefined) this.#insert(previous)
    else if (--this.#keys === 0 && this.#buckets.length > KEPT_BUCKETS_MAX)
      this.#buckets = newBuckets(BUCKETS_MIN)
  }

  #insert(link: Link<T>): void {
    const index = link.hash & (this.#buckets.length - 1)
    link.nextInBucket = this.#buckets[index]
    this.#buckets[index] = link
  }

  #delete(link: Link<T>): void {
    const index = link.hash & (this.#buckets.length - 1)
    let before = this.#buckets[index] as Link<T>
    if (before === link) this.#buckets[index] = link.nextInBucket
    else {
      while (before.nextInBucket !== link) before = before.nextInBucket as Link<T>
      before.nextInBucket = link.nextInBucket
    }
    link.nextInBucket = undefined
  }

  #grow(): void {
    const old = this.#buckets
    this.#buckets = newBuckets(2 * old.length)
    for (let link of old) {
      while (link !== undefined) {
        const { nextInBucket } = link
        this.#insert(link)
        link = nextInBucket
      }
    }
  }
}

function newBuckets<T>(count: number): (Link<T> | undefined)[] {
  return new Array(count).fill(undefined)
}

/** FNV-1a, folded to 30 bits so that it needs no allocation. */
function hashOf(key: Uint8Array): number {
  let hash = 0x811c9dc5 | 0
  for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ (key[i] as number), 0x01000193)
  return (hash ^ (hash >>> 15)) & 0x3fff_ffff
}
