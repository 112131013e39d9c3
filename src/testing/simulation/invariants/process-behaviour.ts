import type { NodeId, StoreId } from '../../../base/protocol/ids.ts'
import type { NodeReplicas } from '../../../core/replication/node-replicas.ts'
import type { SimulatedNode } from '../node.ts'
import { Violation } from '../violation.ts'

/** A sync counts as hung after this time, which is twice the node's `syncStallMs`. */
const HUNG_MS = 2_000
/** How long a node may still lead after its disk counts as hung. */
const STEP_DOWN_MS_MAX = 500

/** Checks how a node reacts to disk failures, and that its map epoch never decreases. */
export class ProcessInvariants {
  readonly #epochs = new Map<StoreId, number>()
  /** The time since which each node has been leading with a hung disk. */
  readonly #hung = new Map<NodeId, number>()

  /** Call after every step. `now` is in virtual milliseconds. */
  check(node: SimulatedNode, now: number): void {
    checkDisk(node)
    this.#checkHungDisk(node, now)
    this.#checkMap(node)
  }

  /** Checks that a leader with a hung disk steps down (hashicorp/raft#503). */
  #checkHungDisk({ name, process, server }: SimulatedNode, now: number): void {
    const isAwake = process !== undefined && !process.paused && !process.busy
    const leads = isAwake && server !== undefined && ledOnHungDisk(server.nodeReplicas)
    if (!leads) {
      this.#hung.delete(name)
      return
    }
    const since = this.#hung.get(name)
    if (since === undefined) this.#hung.set(name, now)
    else if (now - since > STEP_DOWN_MS_MAX) {
      throw new Violation(`${name} still leads although its disk has hung for ${HUNG_MS} ms`)
    }
  }

  #checkMap({ name, server, diskLoss }: SimulatedNode): void {
    // Skip a node that is not a member yet, because it does not store its map.
    if (server === undefined || diskLoss !== undefined || !server.membership.isMember) return
    const { map, identity } = server.membership
    const { storeId } = identity
    const epoch = map?.epoch ?? 0
    const before = this.#epochs.get(storeId) ?? 0
    if (epoch < before) {
      throw new Violation(`${name} went back from map epoch ${before} to ${epoch}`)
    }
    if (epoch > before) this.#epochs.set(storeId, epoch)
  }
}

/** Checks that a process exits after a failed write or sync, as the disk's state is unknown. */
function checkDisk({ name, process, server, disk, store }: SimulatedNode): void {
  if (process === undefined || server?.stopping) return
  if (disk.failedProcess === process || store.failedProcess === process) {
    throw new Violation(`${name} still runs although its disk failed`)
  }
}

function ledOnHungDisk(nodeReplicas: NodeReplicas): boolean {
  if (nodeReplicas.syncAgeMs < HUNG_MS) return false
  return [...nodeReplicas.replicas()].some(({ isLeader }) => isLeader)
}
