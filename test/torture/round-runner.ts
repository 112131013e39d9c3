import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type * as ClientModule from 'keymesh'
import { UserError } from '../../cluster/arguments.ts'
import { Proxies } from '../../cluster/proxies.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import type { Random } from '../../src/base/platform/random.ts'
import { type Build, CURRENT_BUILD } from '../support/processes/released.ts'
import { type Caller, ClientCaller, HttpCaller, sendUntilOk } from './callers.ts'
import { HTTP_HEADERS, type Topology, TortureCluster } from './cluster.ts'
import type { Fault } from './faults/fault.ts'
import type { JepsenFile } from './jepsen.ts'
import { Namespaces } from './namespaces.ts'
import { type Round, type RoundReport, runRound } from './round.ts'

const HTTP_CALLERS = 6
const CALLERS_PER_CLIENT = 3

export interface RoundRunnerOptions {
  /** Name of the cluster's directory in the sandbox. */
  readonly name: string
  readonly topology: Topology
  /** How many nodes may run at once. Default: one more than initially. */
  readonly nodesMax?: number
  /** See TortureClusterOptions. */
  readonly initialProgram?: string
  /** One client of each connects. Default: two of the current build. */
  readonly clientBuilds?: readonly Build[]
  /** See Round. Default: false. */
  readonly keepsLogsSetting?: boolean
  /** If false, the nodes run behind proxies. */
  readonly usesNamespaces: boolean
  /** Upper bound for the random durations of a fault. */
  readonly msMax?: number
  readonly jepsen?: JepsenFile | undefined
  readonly log: (message: string) => void
}

/** One cluster with its callers. */
export class RoundRunner {
  readonly cluster: TortureCluster
  otherLoad: Round['otherLoad']
  readonly #clients: ClientModule.KeyMesh<string>[] = []
  readonly #callers: Caller[] = []

  readonly #options: RoundRunnerOptions

  private constructor(cluster: TortureCluster, options: RoundRunnerOptions) {
    this.cluster = cluster
    this.#options = options
  }

  /**
   * Starts the cluster and its callers. Throws a UserError if the cluster does not become healthy.
   */
  static async open(sandbox: Sandbox, options: RoundRunnerOptions): Promise<RoundRunner> {
    const { name, topology, usesNamespaces, initialProgram } = options
    const directory = join(sandbox.directory, name)
    mkdirSync(directory)
    const endpoints = options.nodesMax ?? topology.nodes + 1
    let cluster: TortureCluster | undefined
    const network = usesNamespaces
      ? new Namespaces(endpoints)
      : await Proxies.open(endpoints, () => cluster?.pids ?? [])
    cluster = new TortureCluster({ sandbox, directory, network, initialProgram, ...topology })
    const runner = new RoundRunner(cluster, options)
    await cluster.bootstrap()
    const problem = await cluster.waitUntilHealthy()
    if (problem !== undefined) throw new UserError(`the new cluster is not healthy: ${problem}`)
    await runner.#connectCallers()
    return runner
  }

  async #connectCallers(): Promise<void> {
    const urls = this.cluster.all.map((node) => this.cluster.url(node))
    for (let i = 0; i < HTTP_CALLERS; i++) {
      this.#callers.push(new HttpCaller(`http-${i}`, urls, HTTP_HEADERS, i))
    }
    const { clientBuilds = [CURRENT_BUILD, CURRENT_BUILD] } = this.#options
    for (const [i, build] of clientBuilds.entries()) {
      const { connect, text, KeyMeshError }: typeof ClientModule = await import(
        build.module('client/index.js')
      )
      const { clusterKey } = TortureCluster
      const kv = await connect({ seeds: this.cluster.seeds, codec: text, clusterKey })
      this.#clients.push(kv)
      for (let j = 0; j < CALLERS_PER_CLIENT; j++) {
        this.#callers.push(
          new ClientCaller(`client-${i}-${j}`, `client-${i}`, { kv, KeyMeshError })
        )
      }
    }
  }

  /** Runs one round. `name` is the prefix of the round's keys. */
  async run(name: string, fault: Fault, random: Random): Promise<RoundReport> {
    const { cluster, otherLoad } = this
    const callers = this.#callers
    const { log, msMax = Number.POSITIVE_INFINITY, keepsLogsSetting = false } = this.#options
    const settings = { msMax, keepsLogsSetting, log, otherLoad, jepsen: this.#options.jepsen }
    return await runRound({ name, cluster, callers, random, ...settings }, fault)
  }

  /** Reads the acknowledged writes of earlier rounds and describes the lost ones. */
  async findLostWrites(reports: readonly RoundReport[]): Promise<string[]> {
    const left = reports.flatMap(({ acknowledged }) => acknowledged).values()
    const missing: string[] = []
    const read = async (caller: Caller): Promise<void> => {
      for (const { key, value } of left) {
        const request = { key, call: { type: 'get' }, consistency: 'strong' } as const
        const { outcome } = await sendUntilOk(caller, request)
        const answer = outcome.type === 'ok' ? outcome.answer : outcome
        if (answer.type === 'value' && answer.value === value) continue
        missing.push(
          `${key} was acknowledged in an earlier round but reads as ${JSON.stringify(answer)}`
        )
      }
    }
    await Promise.all(this.#callers.map(read))
    return missing
  }

  async close(): Promise<void> {
    for (const caller of this.#callers) caller.close()
    await Promise.all(this.#clients.map((kv) => kv.close()))
    await this.cluster.end()
  }
}
