import type { Clock, Timers } from '../../platform/clock.ts'
import { sometimes } from '../../platform/code-probe.ts'
import type { ReplicaId } from '../../protocol/ids.ts'
import type { Replica } from '../../replication/replica.ts'
import type { ReplicaHost } from '../../replication/replica-host.ts'
import type { Mesh } from './peer-links.ts'

/** A preferred leader must have been linked so long before it gets its groups back. */
const SETTLED_MS = 3_000
/** Transfers begun per tick: each costs its group a few milliseconds of refused writes. */
const TRANSFERS_MAX = 8

/** Gives leadership to each group's preferred replica, so that leaders are spread as placed. */
export class Balance {
  readonly #host: ReplicaHost
  readonly #mesh: Mesh
  readonly #clock: Clock
  readonly #linkedSince = new Map<string, number>()

  constructor(host: ReplicaHost, mesh: Mesh, clock: Clock) {
    this.#host = host
    this.#mesh = mesh
    this.#clock = clock
  }

  /** Call it about once a second. */
  tick(): void {
    const now = this.#clock.monotonic()
    const linked = new Set<string>()
    for (const { peer } of this.#mesh.links()) linked.add(peer)
    for (const peer of this.#linkedSince.keys())
      if (!linked.has(peer)) this.#linkedSince.delete(peer)
    for (const peer of linked) if (!this.#linkedSince.has(peer)) this.#linkedSince.set(peer, now)
    let left = TRANSFERS_MAX
    for (const replica of this.#host.replicas()) {
      if (left === 0) return
      if (this.#giveBack(replica, now)) left--
    }
  }

  #giveBack(replica: Replica, now: number): boolean {
    if (!replica.isLeader) return false
    const { raft, whereabouts } = replica
    const [first] = whereabouts.placement.members
    // The map may know the replica there by a later id: see placement/membership-change.ts.
    const preferred = raft.configuration.members.find(({ node }) => node === first?.node)
    if (preferred === undefined || preferred.replica === replica.id) return false
    if (!this.#mesh.mayLead(preferred.node, replica.group)) return false
    const since = this.#linkedSince.get(preferred.node)
    if (since === undefined || now - since < SETTLED_MS) return false
    const { status } = raft
    const progress = raft.progress(preferred.replica)
    if (status.transferring || !status.committedInTerm || progress === undefined) return false
    if (!progress.recentActive || progress.match < status.commit) return false
    if (isFeeding(replica)) return false
    sometimes('node: gives leadership back to who is preferred')
    replica.transfer(preferred.replica)
    return true
  }
}

/** Whether a follower that is there is being sent the state: another leader would begin anew. */
function isFeeding({ raft }: Replica): boolean {
  return raft.configuration.members.some(({ replica }) => {
    const progress = raft.progress(replica)
    return progress?.state === 'snapshot' && progress.recentActive
  })
}

const HANDOVER_MS_MAX = 2_000
const STEP_MS = 50

/**
 * Before a node stops, or while its disk is low: passes every leadership to the follower that is
 * furthest, as far as it can.
 */
export class Handover {
  readonly #host: ReplicaHost
  readonly #mesh: Mesh
  readonly #clock: Clock
  readonly #timers: Timers

  constructor(
    host: ReplicaHost,
    mesh: Mesh,
    { clock, timers }: { readonly clock: Clock; readonly timers: Timers }
  ) {
    this.#host = host
    this.#mesh = mesh
    this.#clock = clock
    this.#timers = timers
  }

  /** Calls `done` when nothing is led here any more, or nobody is left to lead it, or after 2 s. */
  run(done: () => void): void {
    const until = this.#clock.monotonic() + HANDOVER_MS_MAX
    const step = (): void => {
      const isLate = this.#clock.monotonic() >= until
      if (isLate) sometimes('node: stops before it has handed over')
      if (!this.pass() || isLate) done()
      else this.#timers.after(STEP_MS, step)
    }
    step()
  }

  /** Begins to pass on what is led here. Returns whether anything is that somebody can lead. */
  pass(): boolean {
    let waiting = false
    for (const replica of this.#host.replicas()) {
      if (!replica.isLeader) continue
      const heir = this.#heir(replica)
      if (heir === undefined) continue
      waiting = true
      if (!replica.raft.status.transferring) replica.transfer(heir)
    }
    return waiting
  }

  #heir(replica: Replica): ReplicaId | undefined {
    let best: { readonly id: ReplicaId; readonly match: number } | undefined
    for (const { replica: id, node, voter } of replica.raft.status.configuration.members) {
      if (!voter || id === replica.id || !this.#mesh.mayLead(node, replica.group)) continue
      const match = replica.raft.progress(id)?.match ?? 0
      if (best === undefined || match > best.match) best = { id, match }
    }
    return best?.id
  }
}
