import { GROUPS_MAX } from '../../../../src/base/protocol/cluster/map.ts'
import type { GroupId, ReplicaId } from '../../../../src/base/protocol/ids.ts'
import { decodeConfiguration } from '../../../../src/core/raft/codec.ts'
import type { LogPort } from '../../../../src/core/replication/partition/replica-port.ts'
import type { LogState } from '../../../../src/core/state/log-state.ts'

/**
 * A split can give a new log the id of one that was merged. For the checks, each such log gets a
 * number of its own. Its replica ids tell them apart, because those only grow.
 */
export class LogIds {
  /** For each id, the lowest replica id of each log that a split has given it. */
  readonly #splits = new Map<GroupId, { readonly first: ReplicaId; readonly epoch: number }[]>()
  readonly #merged = new Set<number>()

  onCreated({ group, host, epoch }: LogState): void {
    const first = Math.min(
      ...decodeConfiguration(host.configuration).members.map(({ replica }) => replica)
    )
    const known = this.#splits.get(group) ?? []
    if (!known.some((one) => one.first === first))
      this.#splits.set(group, [...known, { first, epoch }])
  }

  of(group: GroupId, replica: ReplicaId): number {
    return (
      group +
      GROUPS_MAX * (this.#splits.get(group) ?? []).filter(({ first }) => first <= replica).length
    )
  }

  latest(group: GroupId): number {
    return this.of(group, Number.POSITIVE_INFINITY)
  }

  /** The same replica, with the number of its log as its group. */
  viewOf(log: LogPort): LogPort {
    const known = VIEWS.get(log)
    if (known !== undefined) return known
    const group = this.of(log.group, log.id)
    const view = group === log.group ? log : renumbered(log, group)
    VIEWS.set(log, view)
    return view
  }

  /** Call when a replica has adopted `source`, which has seen the split that created it. */
  onMerged({ group, layout }: LogState): void {
    const splits = this.#splits.get(group) ?? []
    this.#merged.add(
      group + GROUPS_MAX * splits.filter(({ epoch }) => epoch <= (layout?.epoch ?? 0)).length
    )
  }

  isMerged(log: number): boolean {
    return this.#merged.has(log)
  }
}

const VIEWS = new WeakMap<LogPort, LogPort>()

function renumbered(log: LogPort, group: number): LogPort {
  return new Proxy(log, {
    get: (target, name) => (name === 'group' ? group : Reflect.get(target, name))
  })
}

/** The id under which a node stores the log with this number. */
export const groupOfLog = (log: number): GroupId => log % GROUPS_MAX
