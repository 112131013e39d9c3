import { setTimeout as wait } from 'node:timers/promises'
import type { ClusterStatus } from '../../../src/base/protocol/inspection/api.ts'
import { bytes, connect, type KeyMesh } from '../../../src/client/index.ts'
import { BIN, runCommand } from '../../support/processes/command.ts'
import { LATEST_RELEASE, releasedBuild } from '../../support/processes/released.ts'
import { TortureCluster } from '../cluster.ts'
import type { FaultContext } from '../faults/fault.ts'
import { killOne } from '../faults/kills.ts'
import { describeLayout, isSettled } from '../layout.ts'

const POLL_MS = 200
/** Each step normally takes seconds; the limit allows for a busy machine. */
const STEP_MS_MAX = 120_000
const KILLS_DURING_MOVES_MAX = 3
const CALLS_AFTER_CHANGE = 1_000
const EXIT_REMOVED = 2

type Condition = (status: ClusterStatus) => boolean

const isMoving: Condition = ({ moves }) => moves.running > 0

export class PhaseFailure extends Error {}

/** Changes a cluster under load and waits for the effects. Methods throw PhaseFailure. */
export class Operator {
  readonly #context: FaultContext
  readonly #cluster: TortureCluster

  constructor(context: FaultContext) {
    this.#context = context
    this.#cluster = context.cluster
  }

  /** Runs a command of the current build, which must succeed. */
  async run(...args: readonly string[]): Promise<void> {
    this.#context.log(`keymesh ${args.join(' ')}`)
    await this.#runProgram(BIN, args)
  }

  /** Runs a command with the program of the previous release. */
  async runReleased(...args: readonly string[]): Promise<void> {
    const released = releasedBuild(LATEST_RELEASE)
    if (released !== undefined) await this.#runProgram(released.program, args)
  }

  async update(node: number): Promise<void> {
    await this.#awaitStatus('a healthy cluster', ({ health }) => health === 'healthy')
    this.#context.log(`restart ${node} with the current build`)
    await this.#cluster.update(node)
    await this.#recover()
  }

  growTo(count: number): void {
    for (let node = this.#cluster.all.length; node < count; node++) {
      this.#context.log(`add node ${node}`)
      this.#cluster.start(node)
    }
  }

  /** Drains the last nodes, kills a node during those moves, and then removes them. */
  async shrinkTo(count: number): Promise<void> {
    const cluster = this.#cluster
    const leaving = (await cluster.ids()).slice(count)
    const drains = leaving.map((id) => this.run('cluster', 'drain', id))
    await Promise.all([...drains, this.#awaitStatus('moves', isMoving)])
    // `#recover` would wait for the draining nodes, which never report that they are ready.
    await killOne.inject(this.#context)
    cluster.heal()
    await this.run('cluster', 'wait')
    for (const id of leaving.toReversed()) {
      const node = cluster.at(cluster.all.length - 1)
      cluster.allowExit(node, EXIT_REMOVED)
      await this.run('cluster', 'remove', id, '--wait')
      await node.exited()
      cluster.forgetLast()
    }
  }

  connect(): Promise<KeyMesh<Uint8Array>> {
    const { clusterKey } = TortureCluster
    return connect({ seeds: this.#cluster.seeds, codec: bytes, clusterKey, timeout: STEP_MS_MAX })
  }

  /** Kills a node, and waits until it is back. */
  async killOne(): Promise<void> {
    await killOne.inject(this.#context)
    await this.#recover()
  }

  /** Kills at least one node during the moves that `change` must cause. */
  async killDuringMoves(change: () => void | Promise<void>): Promise<void> {
    await Promise.all([change(), this.#awaitStatus('moves', isMoving)])
    for (let kills = 0; kills < KILLS_DURING_MOVES_MAX; kills++) {
      await this.killOne()
      const status = await this.#awaitStatus(
        'moves or their end',
        (one) => isMoving(one) || isSettled(one)
      )
      if (!isMoving(status)) return
    }
  }

  async awaitSettled(goal: string, holds: Condition): Promise<void> {
    await this.#awaitStatus(goal, (status) => isSettled(status) && holds(status))
  }

  async awaitCalls(): Promise<void> {
    if (await this.#context.workload.waitForCalls(CALLS_AFTER_CHANGE, STEP_MS_MAX)) return
    throw new PhaseFailure(`fewer than ${CALLS_AFTER_CHANGE} calls succeeded in ${STEP_MS_MAX} ms`)
  }

  async #awaitStatus(goal: string, holds: Condition): Promise<ClusterStatus> {
    const end = performance.now() + STEP_MS_MAX
    for (;;) {
      const status = await this.#cluster.status(0)
      if (status !== undefined && holds(status)) return status
      if (performance.now() > end) {
        const found = describeLayout(status)
        throw new PhaseFailure(`expected ${goal} within ${STEP_MS_MAX} ms, but found ${found}`)
      }
      await wait(POLL_MS)
    }
  }

  async #recover(): Promise<void> {
    this.#cluster.heal()
    const problem = await this.#cluster.waitUntilHealthy()
    if (problem !== undefined) throw new PhaseFailure(`the cluster did not recover: ${problem}`)
  }

  async #runProgram(program: string, args: readonly string[]): Promise<void> {
    const seeds = this.#cluster.seeds.flatMap((seed) => ['--seed', seed])
    const environment = { KEYMESH_CLUSTER_KEY: TortureCluster.clusterKey }
    const line = [...args, ...seeds, '--timeout', `${STEP_MS_MAX}ms`]
    const { code, stdout, stderr } = await runCommand(line, { program, environment })
    if (code !== 0)
      throw new PhaseFailure(
        `${program} ${args.join(' ')} exited with ${code}:\n${stdout}${stderr}`
      )
  }
}
