import type { Logger } from '../../../base/platform/logger.ts'
import { LruMap } from '../../../base/platform/lru-map.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { DIAL_FAILURES, needsOperator } from '../../../base/transport/errors.ts'
import type { DialFailure, Link, PeerId } from '../../../base/transport/transport.ts'

const REFUSAL_EXPLANATIONS: Readonly<Record<string, string>> = {
  lost_member_address:
    'the node belongs to another cluster but has the address of a missing member',
  not_admitted: 'joins need approval; see "keymesh cluster admit"',
  removed: 'the node was removed from the cluster and can rejoin only with an empty data directory',
  stale_disk: 'the data directory of the node is an older copy, or a copy of it runs elsewhere',
  store_mismatch: 'the node is registered with another data directory',
  unknown_node: 'the node is not in the cluster map',
  wrong_cluster: 'the node belongs to another cluster'
}

/**
 * How many peers' last failures are remembered. This bounds memory, since a peer can use any number
 * of ids.
 */
const LOGGED_PEERS_MAX = 1_000

/** Logs link events. A repeated failure is logged again only when its reason changes. */
export class LinkLog {
  refusedCount = 0
  readonly #logger: Logger
  readonly #refusedBy = new LruMap<NodeId, string>(LOGGED_PEERS_MAX)
  readonly #refused = new LruMap<PeerId, string>(LOGGED_PEERS_MAX)
  readonly #dialFailures = new LruMap<string, DialFailure>(LOGGED_PEERS_MAX)

  constructor(logger: Logger) {
    this.#logger = logger
  }

  get reasons(): readonly string[] {
    return this.#refusedBy
      .entries()
      .map(([node, reason]) => `node ${node} refuses this node: ${explainRefusal(reason)}`)
  }

  isRefusedBy(node: NodeId): boolean {
    return this.#refusedBy.get(node) !== undefined
  }

  onLinkUp({ peer, role, address }: Link): void {
    this.#refused.delete(peer)
    if (address !== undefined) this.#dialFailures.delete(address)
    const addressField = address === undefined ? {} : { address }
    this.#logger.log(role === 'node' ? 'info' : 'debug', 'link up', { peer, role, ...addressField })
  }

  onLinkDown(peer: PeerId, reason: string, wasNode: boolean): void {
    this.#logger.log(wasNode ? 'info' : 'debug', 'link down', { peer, reason })
  }

  onDialFailed(address: string, failure: DialFailure): void {
    if (failure === 'self' || !updateIfChanged(this.#dialFailures, address, failure)) return
    const level = needsOperator(failure) || failure === 'wrong-peer' ? 'warn' : 'info'
    this.#logger.log(level, 'dial failed', { address, failure, advice: DIAL_FAILURES[failure] })
  }

  onPeerRefused(peer: PeerId, reason: string): void {
    this.refusedCount++
    if (updateIfChanged(this.#refused, peer, reason)) {
      this.#logger.log('warn', 'peer refused', { peer, reason: explainRefusal(reason) })
    }
  }

  onRefusedBy(node: NodeId, reason: string): void {
    if (updateIfChanged(this.#refusedBy, node, reason)) {
      this.#logger.log('error', 'refused by peer', { by: node, reason: explainRefusal(reason) })
    }
  }

  onAcceptedBy(node: NodeId): void {
    this.#refusedBy.delete(node)
  }
}

function updateIfChanged<V>(known: LruMap<string, V>, name: string, value: V): boolean {
  if (known.get(name) === value) return false
  known.set(name, value)
  return true
}

const explainRefusal = (reason: string): string =>
  Object.hasOwn(REFUSAL_EXPLANATIONS, reason)
    ? `${reason}, ${REFUSAL_EXPLANATIONS[reason]}`
    : reason
