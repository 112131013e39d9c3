import { Reconfigurer } from '../../placement/membership-change.ts'
import { Steward } from '../../placement/placement-driver.ts'
import type { Clock } from '../../platform/clock.ts'
import { sometimes } from '../../platform/code-probe.ts'
import type { ClusterMap, GroupMove } from '../../protocol/cluster-map.ts'
import type { Prospect, StewardChange } from '../../protocol/cluster-operation.ts'
import { type GroupId, type NodeId, SYSTEM_GROUP } from '../../protocol/ids.ts'
import { MOVES_TOLD_MAX } from '../../protocol/node-messages.ts'
import type { Term } from '../../raft/types.ts'
import type { ReplicaHost } from '../../replication/replica-host.ts'
import type { ClientDriver } from '../../routing/driver.ts'

const DECIDE_MS = 1_000
const TIMEOUT_MS = 5_000

export interface StewardshipShell {
  readonly self: NodeId
  readonly host: ReplicaHost
  readonly clock: Clock
  readonly gateway: ClientDriver
  readonly movements: Movements
  readonly map: () => ClusterMap | undefined
  readonly isLinked: (node: NodeId) => boolean
  readonly isDamaged: (node: NodeId, group: GroupId) => boolean
  readonly hasRoom: (node: NodeId) => boolean
  /** Of the state of a group, to followers that lack some of it yet. */
  readonly sentBytes: (group: GroupId) => number
}

/**
 * This node's part in who keeps what: it brings the groups that it leads to the members that the
 * map wants, and, where it leads the system group, decides what the map should want.
 */
export class Stewardship {
  readonly #shell: StewardshipShell
  readonly #reconfigurer: Reconfigurer
  readonly #steward = new Steward()
  #decideAt = 0
  /** As of the last decision. */
  #waiting = 0
  #isAsking = false

  constructor(shell: StewardshipShell) {
    this.#shell = shell
    this.#reconfigurer = new Reconfigurer(shell.host, shell.isDamaged)
  }

  /** What others must know of the groups that are led here. */
  get told(): Told {
    const led: [GroupId, number][] = []
    for (const { group, isLeader, raft } of this.#shell.host.replicas()) {
      if (isLeader) led.push([group, raft.currentTerm])
    }
    const { moving } = this.#reconfigurer
    return {
      epoch: this.#shell.map()?.epoch ?? 0,
      led,
      moving: moving.map(({ group }) => group),
      moves: moving.slice(0, MOVES_TOLD_MAX).map(({ group, raft }) => {
        return {
          group,
          members: raft.configuration.members,
          sentBytes: this.#shell.sentBytes(group)
        }
      }),
      waiting: this.#waiting
    }
  }

  /** What is to come of `map`. Requires: it is that of the system group, which is led here. */
  prospect(map: ClusterMap): Omit<Prospect, 'view'> {
    const { self, movements } = this.#shell
    movements.hear(self, this.told)
    return {
      waiting: this.#steward.waiting(map),
      isSettled: map.placements.every(({ group }) => movements.isSettled(group, map.epoch))
    }
  }

  /** Call it at each tick of the node; `now` is monotonic. */
  tick(now: number): void {
    const { self, host, movements, isLinked, map: latest } = this.#shell
    const map = latest()
    if (map === undefined) return
    this.#reconfigurer.tick()
    if (host.get(SYSTEM_GROUP)?.raft.committedInTerm !== true) {
      this.#steward.rest()
      this.#waiting = 0
      return
    }
    this.#steward.listen({ map, now, isLinked })
    if (now < this.#decideAt || this.#isAsking) return
    this.#decideAt = now + DECIDE_MS
    movements.hear(self, this.told)
    this.#decide(map, now)
  }

  #decide(map: ClusterMap, now: number): void {
    const { host, movements } = this.#shell
    if (host.get(SYSTEM_GROUP)?.state.clusterMap()?.epoch !== map.epoch) return
    const isSettled = (group: GroupId): boolean | undefined => movements.isSettled(group, map.epoch)
    this.#waiting = this.#steward.waiting(map).length
    const change = this.#steward.decide({ ...this.#shell, map, now, isSettled })
    if (change !== undefined) this.#ask(change)
  }

  /** Whatever comes of it, the map shows: what it does not show is decided again. */
  #ask(change: StewardChange): void {
    this.#isAsking = true
    const operation = { type: 'change-cluster', change } as const
    const call = { kind: 'mutate', group: SYSTEM_GROUP, operation } as const
    this.#shell.gateway.call(call, { timeoutMs: TIMEOUT_MS, trace: 'steward' }, (outcome) => {
      this.#isAsking = false
      if (!outcome.ok) sometimes('node: a change of the cluster was not taken')
    })
  }
}

/** What a node says of the groups that it leads; see Status. */
export interface Told {
  /** Of the map that it goes by. */
  readonly epoch: number
  readonly led: readonly (readonly [GroupId, Term])[]
  /** Those of them that have other members than that map wants. */
  readonly moving: readonly GroupId[]
  readonly moves: readonly GroupMove[]
  readonly waiting: number
}

interface Known {
  readonly node: NodeId
  readonly term: Term
  readonly isMoving: boolean
  readonly told: Told
}

/** Which groups change their members, as told by those who lead them. Hints, a second old. */
export class Movements {
  readonly #groups = new Map<GroupId, Known>()

  hear(node: NodeId, told: Told): void {
    this.forget(node)
    const isMoving = new Set(told.moving)
    for (const [group, term] of told.led) {
      if ((this.#groups.get(group)?.term ?? 0) > term) continue
      this.#groups.set(group, { node, term, isMoving: isMoving.has(group), told })
    }
  }

  /** What it said may be over. */
  forget(node: NodeId): void {
    for (const [group, known] of this.#groups) if (known.node === node) this.#groups.delete(group)
  }

  /**
   * Whether `group` has just the members that the map of `epoch` wants; undefined: nobody leads it,
   * as far as known.
   */
  isSettled(group: GroupId, epoch: number): boolean | undefined {
    const known = this.#groups.get(group)
    return known && !known.isMoving && known.told.epoch >= epoch
  }

  /** Groups of `map` that are moving, with the members they have as far as that was told. */
  among({ placements }: ClusterMap): readonly GroupMove[] {
    return placements.flatMap(({ group, members }) => {
      const known = this.#groups.get(group)
      if (known?.isMoving !== true) return []
      return (
        known.told.moves.find((move) => move.group === group) ?? { group, members, sentBytes: 0 }
      )
    })
  }

  /** Groups whose turn has not come. */
  get waiting(): number {
    return this.#groups.get(SYSTEM_GROUP)?.told.waiting ?? 0
  }
}
