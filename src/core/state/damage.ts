import { DiskFault } from '../../base/platform/disk.ts'
import { type GroupId, groupName } from '../../base/protocol/ids.ts'

/** The rows of one group are wrong, but the store works. Another replica can replace them. */
export class StateDamaged extends DiskFault {
  readonly group: GroupId
  readonly reason: string

  constructor(group: GroupId, reason: string) {
    super(`the state of ${groupName(group)} is damaged (${reason})`, { isDamage: true })
    this.group = group
    this.reason = reason
  }
}

/**
 * Runs `work`, and returns false if it met a damaged row. The cache has then reported the damage,
 * which takes the group's replica out of service and ends its requests.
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
