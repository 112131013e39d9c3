import { compareBytes } from '../../../base/protocol/bytes.ts'
import type { KeySpan } from '../../../base/protocol/reads/scan.ts'

interface Node<T> {
  readonly item: T
  /** Orders the items that have the same start. */
  readonly number: number
  readonly priority: number
  left: Node<T> | undefined
  right: Node<T> | undefined
  /** The highest end in this subtree; undefined if one of its spans has no end. */
  endMax: Uint8Array | undefined
}

interface Spanned {
  readonly span: KeySpan
}

/**
 * A set of items with key spans. Finds the items that overlap a range, in logarithmic time per item
 * found. Implemented as a treap, ordered by the start of the spans.
 */
export class IntervalTree<T extends Spanned> {
  readonly #nodes = new Map<T, Node<T>>()
  #root: Node<T> | undefined
  #added = 0

  get size(): number {
    return this.#nodes.size
  }

  /**
   * Yields the items in the order in which they were added. It is safe to delete items meanwhile.
   */
  [Symbol.iterator](): IterableIterator<T> {
    return this.#nodes.keys()
  }

  /** `item` must not be in the set. */
  add(item: T): void {
    const number = ++this.#added
    const priority = scramble(number)
    const endMax = item.span.end
    const node = { item, number, priority, left: undefined, right: undefined, endMax }
    this.#nodes.set(item, node)
    const [before, after] = split(this.#root, node)
    this.#root = join(join(before, node), after)
  }

  /** Returns whether `item` was in the set. */
  delete(item: T): boolean {
    const node = this.#nodes.get(item)
    if (node === undefined) return false
    this.#nodes.delete(item)
    this.#root = join(...split(this.#root, node))
    return true
  }

  /** Returns the items whose span overlaps the range from `first` to `last`, both inclusive. */
  overlapping(first: Uint8Array, last = first): T[] {
    const found: T[] = []
    const search = (node: Node<T> | undefined): void => {
      if (node === undefined || !isBelow(first, node.endMax)) return
      search(node.left)
      const { start, end } = node.item.span
      if (compareBytes(start, last) > 0) return
      if (isBelow(first, end)) found.push(node.item)
      search(node.right)
    }
    search(this.#root)
    return found
  }
}

const isBelow = (key: Uint8Array, end: Uint8Array | undefined): boolean =>
  end === undefined || compareBytes(key, end) < 0

/** Returns the trees of the nodes before and after `pivot`. Neither contains `pivot` itself. */
function split<T extends Spanned>(
  node: Node<T> | undefined,
  pivot: Node<T>
): [before: Node<T> | undefined, after: Node<T> | undefined] {
  if (node === undefined || node === pivot) return [node?.left, node?.right]
  const order = compareBytes(node.item.span.start, pivot.item.span.start)
  if ((order || node.number - pivot.number) < 0) {
    const [before, after] = split(node.right, pivot)
    return [setChildren(node, node.left, before), after]
  }
  const [before, after] = split(node.left, pivot)
  return [before, setChildren(node, after, node.right)]
}

/** All nodes of `a` must be ordered before those of `b`. */
function join<T extends Spanned>(
  a: Node<T> | undefined,
  b: Node<T> | undefined
): Node<T> | undefined {
  if (a === undefined || b === undefined) return a ?? b
  return a.priority > b.priority
    ? setChildren(a, a.left, join(a.right, b))
    : setChildren(b, join(a, b.left), b.right)
}

function setChildren<T extends Spanned>(
  node: Node<T>,
  left: Node<T> | undefined,
  right: Node<T> | undefined
): Node<T> {
  let { end } = node.item.span
  if (end !== undefined && left !== undefined && isBelow(end, left.endMax)) end = left.endMax
  if (end !== undefined && right !== undefined && isBelow(end, right.endMax)) end = right.endMax
  node.left = left
  node.right = right
  node.endMax = end
  return node
}

/** Turns a counter into a priority that looks random, which keeps the tree balanced. */
function scramble(number: number): number {
  const mixed = Math.imul(number, 0x9e3779b1)
  return Math.imul(mixed ^ (mixed >>> 15), 0x85ebca6b) >> 1
}
