import { unreachable } from '../../base/platform/assert.ts'
import type { Content } from '../../base/protocol/backup/records.ts'
import { equalBytes } from '../../base/protocol/bytes.ts'
import { type GroupId, partitionOfGroup } from '../../base/protocol/ids.ts'
import { hashedPart, partitionOf } from '../../base/protocol/keys/partitioning.ts'
import { sectionOfKey } from '../../base/protocol/redis/databases.ts'
import { NO_PAGES, type PageChange, type PageSet } from '../../base/protocol/redis/pages.ts'
import { toByteString } from '../../client/redis/byte-string.ts'
import type { SourceChange } from './history-decoder.ts'
import {
  byRevision,
  bytesOfWrites,
  isRename,
  type Size,
  type StepFlush,
  type StepWrite
} from './steps.ts'

export interface Folded {
  /** The renames come first, together with the writes of their former names. */
  readonly writes: readonly StepWrite[]
  /** The collections whose pages the history lacks. They must be read from a snapshot. */
  readonly unread: readonly StepWrite[]
  readonly flushes: readonly StepFlush[]
}

export interface FoldOptions {
  readonly sourcePartitions: number
  /** Without it, the result suits any number of partitions. */
  readonly targetPartitions?: number | undefined
}

interface SetChanges {
  readonly pages: PageChange[]
  /** The key that had the set before the step. */
  owner?: Uint8Array
  isNew?: boolean
}

/**
 * The first transaction of a step must have both names of every rename, or two keys would share
 * their pages in between. Beyond this size, the renamed collections are copied instead.
 */
const RENAMES_SIZE: Size = { writes: 1_024, bytes: 1024 * 1024 }

/** Keeps the last record of each key, and gives it the changes of its pages. */
export function fold(changes: readonly SourceChange[], options: FoldOptions): Folded {
  const folder = new Folder(options)
  for (const change of changes) folder.add(change)
  return folder.finish()
}

class Folder {
  readonly #options: FoldOptions
  readonly #keys = new Map<string, SourceChange>()
  readonly #sets = new Map<string, SetChanges>()
  readonly #flushes = new Map<string, StepFlush>()
  /** For each flushed section of a group, the changes since its last flush. */
  readonly #unflushed = new Map<string, Set<SourceChange>>()

  constructor(options: FoldOptions) {
    this.#options = options
  }

  add(change: SourceChange): void {
    const { effect, group, key } = change
    switch (effect.type) {
      case 'key': {
        const name = toByteString(key)
        if (effect.previousPageSet && !this.#keys.has(name))
          this.#setOf(group, effect.previousPageSet).owner = key
        this.#keys.set(name, change)
        if (this.#unflushed.size > 0)
          this.#unflushed.get(`${group} ${sectionOfKey(key)}`)?.add(change)
        return
      }
      case 'page':
        this.#setOf(group, effect.pageSet).pages.push(effect.change)
        return
      case 'owner':
        this.#setOf(group, effect.pageSet).isNew ??= effect.isNew
        return
      case 'flush': {
        const { section } = effect
        const partitions = this.#options.sourcePartitions
        this.#flushes.set(`${group} ${section}`, {
          section,
          partition: partitionOfGroup(group),
          partitions
        })
        this.#unflushed.set(`${group} ${section}`, new Set())
        return
      }
      default:
        unreachable(effect)
    }
  }

  finish(): Folded {
    const [writes, unread]: [StepWrite[], StepWrite[]] = [[], []]
    for (const change of this.#keys.values()) {
      const { key, revision, group } = change
      const content = this.#contentOf(change)
      const write = { key, content, revision, pages: NO_PAGES }
      const pageSet = content?.attributes?.pageSet
      const set = pageSet ? this.#setOf(group, pageSet) : undefined
      if (set === undefined) writes.push(write)
      else if (set.owner && this.#areTogether(set.owner, key))
        writes.push({ ...write, pagesFrom: set.owner, pages: set.pages })
      else if (!set.owner && set.isNew) writes.push({ ...write, pages: set.pages })
      // It moves to another partition, or a restore has written its pages in an earlier step.
      else unread.push(write)
    }
    return withRenamesFirst({
      writes: writes.sort(byRevision),
      unread,
      flushes: [...this.#flushes.values()]
    })
  }

  #contentOf(change: SourceChange): Content | undefined {
    const { effect, group, key } = change
    const later = this.#unflushed.size > 0 && this.#unflushed.get(`${group} ${sectionOfKey(key)}`)
    return effect.type !== 'key' || (later && !later.has(change)) ? undefined : effect.content
  }

  #areTogether(a: Uint8Array, b: Uint8Array): boolean {
    const { targetPartitions } = this.#options
    if (equalBytes(hashedPart(a), hashedPart(b))) return true
    if (targetPartitions === undefined) return false
    return partitionOf(a, targetPartitions) === partitionOf(b, targetPartitions)
  }

  #setOf(group: GroupId, pageSet: PageSet): SetChanges {
    const name = `${group} ${pageSet}`
    return this.#sets.getOrInsertComputed(name, () => ({ pages: [] }))
  }
}

function withRenamesFirst(folded: Folded): Folded {
  const { writes, unread } = folded
  const renames = writes.filter(isRename)
  if (renames.length === 0) return folded
  const names = new Set(
    renames.flatMap(({ key, pagesFrom = key }) => [toByteString(key), toByteString(pagesFrom)])
  )
  const isInvolved = ({ key }: StepWrite): boolean => names.has(toByteString(key))
  const first = writes.filter(isInvolved)
  const fits = first.length <= RENAMES_SIZE.writes && bytesOfWrites(first) <= RENAMES_SIZE.bytes
  if (fits && first.length === names.size)
    return { ...folded, writes: [...first, ...writes.filter((write) => !isInvolved(write))] }
  const copied = renames.map((write) => ({ ...write, pagesFrom: undefined }))
  return {
    ...folded,
    writes: writes.filter((write) => !isRename(write)),
    unread: [...unread, ...copied]
  }
}
