import {
  type Branch,
  type Child,
  type Field,
  itemCount,
  type Leaf,
  leafOf,
  type Page,
  type Tuple,
  tupleBytes
} from './page.ts'
import { HEAD, type PagedValue } from './paged-value.ts'

// Pages are kept small, because every changed page is encoded, hashed and stored in full.
const PAGE_ENTRIES_MAX = 64
/** A leaf with a single item may be larger. */
const LEAF_BYTES_MAX = 4096

/** The typical cost of processing one item of a range, in the units of `Keyspace.charge`. */
const ITEM_UNITS = 32

const NO_SEPARATOR: Tuple = []
const NO_STEPS: readonly Step[] = []

/** A position in a leaf, with the branches that lead to it from the root. */
interface Cursor {
  readonly path: readonly Step[]
  readonly leaf: Leaf
  readonly index: number
}

interface Step {
  readonly branch: Branch
  readonly index: number
}

/**
 * A B+tree whose branches count the items below each child, so that access by key and by position
 * both take logarithmic time. The first `keyLength` fields of an item are its key. With a key
 * length of 0 the tree is a sequence, and items are inserted by position.
 */
export class Tree<T extends Tuple> {
  readonly #value: PagedValue
  readonly #number: number
  readonly #keyLength: number

  /** `number` selects one of the value's trees. */
  constructor(value: PagedValue, number: number, keyLength: number) {
    this.#value = value
    this.#number = number
    this.#keyLength = keyLength
  }

  get size(): number {
    return itemCount(this.#root)
  }

  /** The number of pages directly below the root, or 0 if the root is a leaf. */
  get width(): number {
    const root = this.#root
    return root.kind === 'leaf' ? 0 : root.children.length
  }

  at(position: number): T | undefined {
    const { leaf, index } = this.#seekPosition(position)
    return leaf.items[index] as T | undefined
  }

  get(key: Tuple): T | undefined {
    return this.#itemBefore(this.#seekKey(key, true), key)
  }

  /** Counts the items that are less than `prefix`, which is a key or its first fields. */
  lowerBound(prefix: Tuple): number {
    return positionOf(this.#seekKey(prefix, false))
  }

  /** Counts the items that are less than `prefix` or begin with it. */
  upperBound(prefix: Tuple): number {
    return positionOf(this.#seekKey(prefix, true))
  }

  slice(start = 0, end = Infinity): T[] {
    const items: T[] = []
    const stop = Math.min(end, this.size)
    while (start + items.length < stop) {
      const { leaf, index } = this.#seekPosition(start + items.length)
      this.#chargeFor(leaf)
      items.push(...(leaf.items.slice(index, index + stop - start - items.length) as T[]))
    }
    return items
  }

  /** Iterates from `start`, backwards if `step` is -1. The tree must not change meanwhile. */
  *from(start: number, step: 1 | -1 = 1): Generator<T> {
    for (let position = start, { size } = this; position >= 0 && position < size;) {
      const { leaf, index } = this.#seekPosition(position)
      this.#chargeFor(leaf)
      for (let at = index; at >= 0 && at < leaf.items.length; at += step, position += step) {
        yield leaf.items[at] as T
      }
    }
  }

  /**
   * Searches linearly for the first item whose `field` is `wanted`. Returns -1 if there is none.
   */
  indexOf(field: number, wanted: Field): number {
    for (let position = 0, { size } = this; position < size;) {
      const { items } = this.#seekPosition(position).leaf
      for (let i = 0; i < items.length; i++)
        if ((items[i] as T)[field] === wanted) return position + i
      position += items.length
    }
    return -1
  }

  /** Stores an item under its key, and returns the item that it replaces. */
  put(item: T): T | undefined {
    const cursor = this.#seekKey(item, true)
    const previous = this.#itemBefore(cursor, item)
    if (previous === undefined) this.#splice(cursor, 0, item)
    else this.#splice({ ...cursor, index: cursor.index - 1 }, 1, item)
    return previous
  }

  delete(key: Tuple): T | undefined {
    const cursor = this.#seekKey(key, true)
    const item = this.#itemBefore(cursor, key)
    if (item !== undefined) this.#splice({ ...cursor, index: cursor.index - 1 }, 1)
    return item
  }

  /** Requires: `keyLength` is 0, so that items are ordered only by position. */
  insertAt(position: number, item: T): void {
    this.#splice(this.#seekPosition(position), 0, item)
  }

  /** Requires: the position exists, and the new item has the key of the old one. */
  replaceAt(position: number, item: T): void {
    this.#splice(this.#seekPosition(position), 1, item)
  }

  /** Removes and returns the items from `start` up to, but not including, `end`. */
  remove(start: number, end: number): T[] {
    const removed: T[] = []
    for (const count = Math.min(end, this.size) - start; removed.length < count;) {
      removed.push(...this.#splice(this.#seekPosition(start), count - removed.length))
    }
    return removed
  }

  /** Changes each leaf once. Requires: the positions exist, and ascend. */
  removeAt(positions: ArrayLike<number>): T[] {
    const removed: T[] = []
    while (removed.length < positions.length) {
      const first = positions[removed.length] as number
      const { path, leaf, index } = this.#seekPosition(first - removed.length)
      const { items } = leaf
      let kept = index
      // Move the chosen items to the end of the leaf, and keep the order of the others.
      for (let at = index; at < items.length; at++) {
        const item = items[at] as T
        if (positions[removed.length] === first + at - index) removed.push(item)
        else {
          items[at] = items[kept] as T
          items[kept++] = item
        }
      }
      this.#splice({ path, leaf, index: kept }, items.length - kept)
    }
    return removed
  }

  /** Like `remove`, but reads only the branches and the leaves near both ends of the range. */
  discard(start: number, end: number): void {
    for (let left = Math.min(end, this.size) - start; left > 0;) {
      const cursor = this.#seekPosition(start)
      const path = this.#pathToCovered(start, left)
      left -=
        path === undefined
          ? this.#splice(cursor, left).length
          : this.#cut(path, cursor.path.length - path.length)
    }
  }

  /**
   * Finds a subtree within the range, a large one first. Going by position instead would read all
   * leaves, because the branch at `start` keeps being merged with the next one.
   */
  #pathToCovered(start: number, count: number): Step[] | undefined {
    const path: Step[] = []
    let rest = start
    for (let page = this.#root; page.kind === 'branch';) {
      let index = 0
      while (rest >= childAt(page, index).count) rest -= childAt(page, index++).count
      const covered = rest === 0 ? index : index + 1
      const skipped = rest === 0 ? 0 : childAt(page, index).count - rest
      if (skipped + (page.children[covered]?.count ?? Infinity) <= count)
        return [...path, { branch: page, index: covered }]
      path.push({ branch: page, index })
      page = this.#value.page(childAt(page, index).page)
    }
    return undefined
  }

  /** Removes the subtree that the path leads to, and returns its number of items. */
  #cut(path: readonly Step[], height: number): number {
    const { branch, index } = path.at(-1) as Step
    const [removed] = branch.children.splice(index, 1) as [Child]
    this.#freeSubtree(removed, height)
    for (const step of path.slice(0, -1).reverse()) {
      const child = childAt(step.branch, step.index)
      child.count -= removed.count
      this.#value.markDirty(child.page)
      this.#mergeIfSparse(step.branch, step.index)
    }
    this.#adjustHeight()
    return removed.count
  }

  /** `height` is 0 for a leaf. Only a leaf with a single item can have overflow rows. */
  #freeSubtree({ page: number, count }: Child, height: number): void {
    const page = height > 0 || count === 1 ? this.#value.page(number) : undefined
    if (page?.kind === 'branch')
      for (const child of page.children) this.#freeSubtree(child, height - 1)
    this.#value.charge(ITEM_UNITS)
    this.#value.free(number)
  }

  get #root(): Page {
    return this.#value.root(this.#number)
  }

  #chargeFor(leaf: Leaf): void {
    this.#value.charge(leaf.items.length * ITEM_UNITS + leaf.bytes)
  }

  #seekPosition(position: number): Cursor {
    let page = this.#root
    if (page.kind === 'leaf') return { path: NO_STEPS, leaf: page, index: position }
    const path: Step[] = []
    let rest = position
    while (page.kind === 'branch') {
      let index = 0
      while (index < page.children.length - 1 && rest >= childAt(page, index).count) {
        rest -= childAt(page, index++).count
      }
      path.push({ branch: page, index })
      page = this.#value.page(childAt(page, index).page)
    }
    return { path, leaf: page, index: rest }
  }

  #seekKey(key: Tuple, skipsEqual: boolean): Cursor {
    const length = Math.min(key.length, this.#keyLength)
    const bound = skipsEqual ? 1 : 0
    const path: Step[] = []
    for (let page = this.#root; ;) {
      let low = page.kind === 'leaf' ? 0 : 1
      let high = entryCount(page)
      while (low < high) {
        const middle = (low + high) >>> 1
        const entry = page.kind === 'leaf' ? page.items[middle] : childAt(page, middle).separator
        if (compare(entry as Tuple, key, length) < bound) low = middle + 1
        else high = middle
      }
      if (page.kind === 'leaf') return { path, leaf: page, index: low }
      path.push({ branch: page, index: low - 1 })
      page = this.#value.page(childAt(page, low - 1).page)
    }
  }

  /** Returns the item before the cursor if it has the key. */
  #itemBefore({ leaf, index }: Cursor, key: Tuple): T | undefined {
    if (index === 0) return undefined
    const item = leaf.items[index - 1] as T
    return compare(item, key, this.#keyLength) === 0 ? item : undefined
  }

  /** Changes one leaf. Then updates the counts, and splits or merges pages, up to the root. */
  #splice({ path, leaf, index }: Cursor, count: number, item?: T): T[] {
    const lengthBefore = leaf.items.length
    const removed = splice(leaf.items, index, count, item)
    if (item) leaf.bytes += tupleBytes(item)
    for (let i = 0; i < removed.length; i++) leaf.bytes -= tupleBytes(removed[i] as T)
    const growth = leaf.items.length - lengthBefore
    let hasChanged = true
    for (let depth = path.length - 1; depth >= 0 && hasChanged; depth--) {
      const step = path[depth] as Step
      const child = childAt(step.branch, step.index)
      child.count += growth
      this.#value.markDirty(child.page)
      if (growth < 0) this.#mergeIfSparse(step.branch, step.index)
      else hasChanged = this.#splitIfFull(step.branch, step.index) || growth > 0
    }
    this.#adjustHeight()
    return removed as T[]
  }

  #adjustHeight(): void {
    this.#value.markDirty(HEAD)
    let root = this.#root
    if (isOverfull(root)) {
      root = { kind: 'branch', children: [this.#addChild(root, NO_SEPARATOR)] }
      this.#splitIfFull(root, 0)
    }
    while (root.kind === 'branch' && root.children.length === 1) {
      const { page } = childAt(root, 0)
      root = this.#value.page(page)
      this.#value.free(page)
    }
    if (root !== this.#root) this.#value.setRoot(this.#number, root)
  }

  #addChild(page: Page, separator: Tuple): Child {
    return { page: this.#value.add(page), count: itemCount(page), separator }
  }

  #splitIfFull(parent: Branch, index: number): boolean {
    const child = childAt(parent, index)
    const page = this.#value.page(child.page)
    if (!isOverfull(page)) return false
    const sibling = page.kind === 'leaf' ? this.#splitLeaf(page) : this.#splitBranch(page)
    child.count -= sibling.count
    parent.children.splice(index + 1, 0, sibling)
    // Split each half again if a large item keeps it over the limit.
    this.#splitIfFull(parent, index + 1)
    this.#splitIfFull(parent, index)
    return true
  }

  #splitLeaf(left: Leaf): Child {
    const { items } = left
    let length = 1
    for (let bytes = tupleBytes(items[0] as T); length < items.length - 1; length++) {
      bytes += tupleBytes(items[length] as T)
      if (bytes > left.bytes / 2) break
    }
    const separator = this.#separatorBetween(items[length - 1] as T, items[length] as T)
    const right = leafOf(items.splice(length))
    left.bytes -= right.bytes
    return this.#addChild(right, separator)
  }

  #splitBranch({ children }: Branch): Child {
    const right: Branch = { kind: 'branch', children: children.splice(children.length >>> 1) }
    return this.#addChild(right, childAt(right, 0).separator)
  }

  /** Returns the shortest prefix of `right` that is greater than `left`. */
  #separatorBetween(left: T, right: T): Tuple {
    if (this.#keyLength === 0) return NO_SEPARATOR
    const at = right.findIndex((field, i) => field !== left[i])
    const [low, high] = [left[at], right[at]]
    if (typeof low !== 'string' || typeof high !== 'string') return right.slice(0, at + 1)
    let shared = 0
    while (low[shared] === high[shared]) shared++
    return [...right.slice(0, at), high.slice(0, shared + 1)]
  }

  #mergeIfSparse(parent: Branch, index: number): void {
    const child = childAt(parent, index)
    if (child.count === 0) {
      parent.children.splice(index, 1)
      this.#value.free(child.page)
      return
    }
    if (parent.children.length === 1 || fill(this.#value.page(child.page)) >= 1 / 4) return
    const rightIndex = Math.max(index, 1)
    const [first, second] = [childAt(parent, rightIndex - 1), childAt(parent, rightIndex)]
    const [left, right] = [this.#value.page(first.page), this.#value.page(second.page)]
    if (fill(left) + fill(right) > 3 / 4) return
    if (left.kind === 'leaf' && right.kind === 'leaf') {
      left.items.push(...right.items)
      left.bytes += right.bytes
    } else if (left.kind === 'branch' && right.kind === 'branch') {
      childAt(right, 0).separator = second.separator
      left.children.push(...right.children)
    }
    first.count += second.count
    parent.children.splice(rightIndex, 1)
    this.#value.markDirty(first.page)
    this.#value.free(second.page)
  }
}

/** Like `Array.splice`, which is slow for the most common change: adding an item at the end. */
function splice(items: Tuple[], index: number, count: number, item?: Tuple): Tuple[] {
  if (item === undefined) return items.splice(index, count)
  if (index < items.length) return items.splice(index, count, item)
  items.push(item)
  return []
}

/** Compares the first `length` fields. An `entry` that is a shorter prefix of `key` sorts first. */
function compare(entry: Tuple, key: Tuple, length: number): -1 | 0 | 1 {
  for (let i = 0; i < length; i++) {
    if (i === entry.length) return -1
    if (entry[i] !== key[i]) return (entry[i] as Field) < (key[i] as Field) ? -1 : 1
  }
  return 0
}

function positionOf(cursor: Cursor): number {
  let position = cursor.index
  for (const { branch, index } of cursor.path) {
    for (let i = 0; i < index; i++) position += childAt(branch, i).count
  }
  return position
}

function childAt(branch: Branch, index: number): Child {
  return branch.children[index] as Child
}

function entryCount(page: Page): number {
  return page.kind === 'leaf' ? page.items.length : page.children.length
}

/**
 * Returns how full the page is, by entries or by bytes, whichever is higher. 1 means that it is at
 * the limit.
 */
function fill(page: Page): number {
  const bytes = page.kind === 'leaf' ? page.bytes : 0
  return Math.max(entryCount(page) / PAGE_ENTRIES_MAX, bytes / LEAF_BYTES_MAX)
}

function isOverfull(page: Page): boolean {
  return fill(page) > 1 && entryCount(page) > 1
}
