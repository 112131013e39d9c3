import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import { ALWAYS_SUPPORTED, type Fault, type FaultContext, randomDuration } from './fault.ts'

const POLL_MS = 200
/** Time limit for moving replicas while nodes are being killed. */
const MOVED_MS_MAX = 120_000
const KILLS_MAX = 3
/** The exit code of a removed node. */
const REMOVED = 2

/** Adds a node and removes it again, and kills random nodes while replicas move. */
export const addAndRemoveNode: Fault = {
  name: 'guest',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const node = new ExtraNode(context, join(context.cluster.options.directory, 'guest'))
    const problems = await node.waitForReplicas()
    return problems.length > 0 ? problems : await node.remove()
  }
}

/** A temporary member of the cluster. */
export class ExtraNode {
  readonly #context: FaultContext
  readonly #data: string
  #process: NodeProcess

  /** Starts the node. `data` is a new directory or that of an existing member. */
  constructor(context: FaultContext, data: string) {
    this.#context = context
    this.#data = data
    this.#process = this.#start()
    context.log('add an extra node')
  }

  /**
   * Waits until the node has replicas, and returns any problems. A node whose share is less than
   * one replica only has to join.
   */
  async waitForReplicas(): Promise<string[]> {
    const id = await this.#id()
    const { nodes, partitions, replicas } = this.#context.cluster.options
    const replicasMin = partitions * replicas > nodes ? 1 : 0
    const hasReplicas = await this.#waitWhileKilling(async () => {
      const [node = 0] = this.#context.cluster.alive
      const status = await this.#context.cluster.status(node)
      return status?.nodes.some((one) => one.id === id && one.replicas >= replicasMin) === true
    })
    return hasReplicas
      ? []
      : [`the extra node received no replicas:\n${this.#process.log.slice(-1_500)}`]
  }

  /** Removes the node, waits for its exit, and returns any problems. */
  async remove(): Promise<string[]> {
    const { cluster, log } = this.#context
    const id = await this.#id()
    log('remove the extra node')
    const isGone = await this.#waitWhileKilling(async () => {
      await cluster.remove(id)
      return this.#process.exitStatus === REMOVED
    })
    this.#process.kill('SIGKILL')
    await this.#process.exited()
    rmSync(this.#data, { recursive: true })
    return isGone ? [] : [`the removed node did not exit:\n${this.#process.log.slice(-1_500)}`]
  }

  /** Polls `isOver` and kills up to KILLS_MAX nodes meanwhile. Returns false on timeout. */
  async #waitWhileKilling(isDone: () => Promise<boolean>): Promise<boolean> {
    const { random } = this.#context
    const end = performance.now() + MOVED_MS_MAX
    let kills = random.below(KILLS_MAX + 1)
    while (performance.now() < end) {
      if (await isDone()) return true
      await wait(POLL_MS)
      if (kills-- > 0) await this.#killRandomNode()
    }
    return false
  }

  async #killRandomNode(): Promise<void> {
    const { cluster, random, log } = this.#context
    await wait(randomDuration(this.#context, 20, 2_000))
    const victim = pick(random, [...cluster.killable, -1])
    log(`kill -9 ${victim < 0 ? 'the extra node' : victim} while partitions move`)
    if (victim >= 0) {
      await cluster.kill(victim)
      cluster.start(victim)
      return
    }
    if (this.#process.exitStatus !== undefined) return
    this.#process.kill('SIGKILL')
    await this.#process.exited()
    this.#process = this.#start()
  }

  #start(): NodeProcess {
    const { cluster } = this.#context
    const endpoint = cluster.options.nodes
    const process = cluster.startAs({ endpoint, data: this.#data, name: 'guest', node: -1 })
    cluster.allowExit(process, REMOVED, 'SIGKILL')
    return process
  }

  async #id(): Promise<string> {
    const address = await this.#process.listening()
    return address.slice(address.lastIndexOf('/') + 1)
  }
}
