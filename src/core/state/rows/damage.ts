import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { DiskFault } from '../../../base/platform/disk.ts'
import { type GroupId, groupName } from '../../../base/protocol/ids.ts'

/** The bounds of the store keys in one block of a table. */
export interface BlockKeys {
  readonly first: Uint8Array
  readonly last: Uint8Array
}

/** Where damage was found, as far as that is known. */
interface DamagePlace {
  readonly row?: Uint8Array
  readonly block?: BlockKeys
  /** Whether the block has a flipped bit, which opening the store again would correct. */
  readonly isCorrectable?: boolean
}

/** The rows of one group are wrong, but the store works. Another replica can replace them. */
export class StateDamaged extends DiskFault {
  readonly group: GroupId
  readonly reason: string
  readonly place: DamagePlace

  constructor(group: GroupId, reason: string, place: DamagePlace = {}) {
    super(`the state of ${groupName(group)} is damaged (${reason})`, { isDamage: true })
    this.group = group
    this.reason = reason
    this.place = place
  }
}

/**
 * Runs `work`, and returns false if it met a damaged row. The cache has then reported the damage,
 * which takes the group's replica out of service and ends its requests, unless the row is in
 * quarantine.
 */
export function runUnlessDamaged(work: () => void): boolean {
  try {
    work()
    return true
  } catch (error) {
    if (error instanceof StateDamaged) return false
    throw error
  }
}

/** The same, with undefined as the result after damage. */
export function resultUnlessDamaged<T>(work: () => T): T | undefined {
  let result: T | undefined
  runUnlessDamaged(() => {
    result = work()
  })
  return result
}

/** The same for a coroutine. */
export function* unlessDamaged<T>(work: Coroutine<T>): Coroutine<T | undefined> {
  try {
    return yield* work
  } catch (error) {
    if (error instanceof StateDamaged) return undefined
    throw error
  }
}
