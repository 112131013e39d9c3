import type { GroupId } from '../../../base/protocol/ids.ts'
import type { BlockKeys, StateDamaged } from '../../state/rows/damage.ts'
import type { FlushedRows } from '../../storage/cache/flushed-rows.ts'
import type { WriteBackCache } from '../../storage/write-back-cache.ts'

/** The damage that was reported for one partition since its last check began. */
export interface Finding {
  readonly damage: StateDamaged
  readonly rows: FlushedRows
  readonly blocks: readonly BlockKeys[]
}

/**
 * Keeps reports of damage until their partition has passed a check, or has been replaced. They
 * outlive replicas, because a block is reported only once, possibly while its log is closed.
 */
export class Findings {
  readonly #cache: WriteBackCache
  readonly #byGroup = new Map<GroupId, Finding>()

  constructor(cache: WriteBackCache) {
    this.#cache = cache
  }

  add(damage: StateDamaged): void {
    const { group, place } = damage
    const known = this.get(group)
    const { blocks = [] } = known ?? {}
    const { block } = place
    const isNewBlock = block !== undefined && !blocks.includes(block)
    // A check finds every damaged row, but passes a block that LevelDB has cached intact.
    if (known !== undefined && !isNewBlock) return
    const rows = this.#cache.flushedRows(group)
    this.#byGroup.set(group, { damage, rows, blocks: isNewBlock ? [...blocks, block] : blocks })
  }

  get(group: GroupId): Finding | undefined {
    if (this.#byGroup.get(group)?.rows.isCurrent === false) this.#byGroup.delete(group)
    return this.#byGroup.get(group)
  }

  all(): readonly Finding[] {
    return [...this.#byGroup.keys()].flatMap((group) => this.get(group) ?? [])
  }

  /** Does nothing if a further block has been reported since. */
  resolve(finding: Finding): void {
    const { group } = finding.damage
    if (this.#byGroup.get(group) === finding) this.#byGroup.delete(group)
  }
}
