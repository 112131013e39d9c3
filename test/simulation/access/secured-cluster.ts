import { expect } from 'vitest'
import type { PolicyChange } from '../../../src/base/protocol/access/policy-change.ts'
import { verifySignature } from '../../../src/base/transport/mesh/libp2p-host.ts'
import { policyCall } from '../../../src/client/auth/administration.ts'
import { sha256 } from '../../../src/client/auth/cryptography.ts'
import type { Token } from '../../../src/client/auth/token.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { TokenTransport } from '../../../src/client/auth/token-transport.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { RequestRouter } from '../../../src/client/routing/request-router.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { SimulatedNetwork } from '../../../src/testing/simulation/network.ts'
import { addressOf, type SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { tokenOf, USERS } from '../../support/server/users.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import {
  type ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'

export const HTTP_TOKEN = 'the-http-token'

/** Three nodes and a spare. Their client addresses are on a network of their own. */
export class SecuredCluster {
  readonly cluster: SimulatedCluster
  readonly clientNetwork: SimulatedNetwork
  /** A client with the cluster key. */
  readonly keyClient: RequestRouter
  /** The audit lines of all nodes. */
  readonly audit: Record<string, unknown>[] = []
  isAuditDiskFull = false
  /** The limit that the client addresses state. Set it before `enable`. */
  clientsMax = 1_024
  readonly #sim: Simulator
  #admin: RequestRouter

  constructor(seed: string, options: Partial<ClusterOptions> = {}, auditsWrites = true) {
    this.#sim = new Simulator(seed)
    const shape = { nodes: 4, spares: 1, replicas: 3, partitions: 2, clients: 1, limits: {} }
    this.cluster = new SimulatedCluster(this.#sim, { ...shape, ...options })
    this.clientNetwork = new SimulatedNetwork(this.#sim)
    for (const node of this.cluster.nodes) this.#equip(node, auditsWrites)
    this.cluster.boot()
    expect(this.cluster.runTo(20_000, () => this.cluster.isHealthy)).toBe(true)
    this.keyClient = (this.cluster.clients[0] as SimulatedClient).router
    this.#admin = this.keyClient
  }

  get servers(): readonly NodeServer[] {
    return this.cluster.nodes.flatMap(({ server }) => server ?? [])
  }

  /** Adds USERS and requires tokens. */
  enable(): this {
    expect(this.change({ type: 'user import', policy: USERS })).toBe('')
    this.cluster.run(1_000)
    expect(this.change({ type: 'auth enable', now: 0 })).toBe('')
    this.cluster.run(500)
    this.#admin = this.connect('admin', tokenOf('root'))
    return this
  }

  connect(peer: string, token: Token = tokenOf(peer)): RequestRouter {
    const process = this.#sim.spawn(peer)
    const { clock, timers, random } = process
    const endpoint = this.clientNetwork.endpoint(process, peer, 'client', '')
    const transport = new TokenTransport(
      endpoint,
      () => formatToken(token),
      timers,
      verifySignature
    )
    const seeds = this.cluster.nodes.slice(0, 3).map(clientAddressOf)
    const router = new RequestRouter({ transport, clock, timers, random, seeds })
    router.start(() => {})
    return router
  }

  call(router: RequestRouter, operation: CallOperation): CallOutcome {
    return awaitResult(this.cluster, (done) => router.call(operation, { timeoutMs: 15_000 }, done))
  }

  /** Returns `ok` or the error code. */
  codeOf(router: RequestRouter, operation: CallOperation): string {
    const outcome = this.call(router, operation)
    return outcome.ok ? 'ok' : outcome.failure.code
  }

  /** Returns the reason for a refusal, or an empty string. */
  change(change: PolicyChange): string {
    const outcome = this.call(this.#admin, policyCall(change))
    if (!outcome.ok) return outcome.failure.message
    return outcome.kind === 'mutate' && outcome.result.type === 'refused'
      ? outcome.result.reason
      : ''
  }

  kill(node: SimulatedNode): void {
    const { process } = node
    node.kill()
    if (process !== undefined) this.clientNetwork.onKilled(process)
  }

  #equip(node: SimulatedNode, writes: boolean): void {
    const write = (bytes: Uint8Array): number => {
      if (this.isAuditDiskFull) throw Object.assign(new Error('full'), { code: 'ENOSPC' })
      const lines = Buffer.from(bytes).toString().trimEnd().split('\n')
      this.audit.push(...lines.map((line) => JSON.parse(line)))
      return bytes.length
    }
    const output = { write, close: () => {} }
    node.access = (process) => ({
      // Web Crypto cannot run in simulated time. The process tests check signatures.
      verifyToken: () => Promise.resolve(true),
      adminToken: ['the-next-http-token', HTTP_TOKEN],
      audit: { output, reads: false, writes, hashesKeys: false, isRequired: true },
      clientAddress: {
        recoveryHash: sha256(tokenOf(node.name).secret),
        open: (done) => {
          const endpoint = this.clientNetwork.endpoint(
            process,
            node.name,
            'node',
            clientAddressOf(node)
          )
          done(Object.assign(endpoint, { clientsMax: this.clientsMax }))
        }
      }
    })
  }
}

export const clientAddressOf = ({ name }: SimulatedNode): string => addressOf(`${name}clients`)
