import { expect } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { plainReply } from '../../support/redis/plain-reply.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Connection, numbered } from './connection.ts'

export interface JobLoadOptions {
  readonly nodes: readonly SimulatedNode[]
  readonly queues: readonly string[]
  readonly workers: number
  /** Each pushes its next job when the previous one has been popped. */
  readonly producers: number
  /** Default: `BRPOP` on all queues, without a timeout. */
  readonly command?: (worker: number) => string
}

/** Workers that pop jobs in a loop, and their producers. */
export class JobLoad {
  readonly #cluster: SimulatedCluster
  readonly #queues: readonly string[]
  readonly #producers: readonly Connection[]
  /** The jobs, and any error replies. */
  readonly #received: string[] = []
  #pushed = 0
  #target = 0

  /** Returns once all workers are blocked. */
  constructor(cluster: SimulatedCluster, options: JobLoadOptions) {
    const { nodes, queues, command = () => `brpop ${queues.join(' ')} 0` } = options
    const connect = (length: number): Connection[] =>
      Array.from({ length }, (_, at) => new Connection(cluster, nodes[at % nodes.length]))
    this.#cluster = cluster
    this.#queues = queues
    this.#producers = connect(options.producers)
    for (const redis of connect(nodes.length)) redis.run('set placed 1')
    const workers = connect(options.workers)
    for (const [at, worker] of workers.entries()) this.#work(worker, command(at).split(' '))
    expect(cluster.runTo(9_000, () => workers.every(({ session }) => session.isBlocked))).toBe(true)
    cluster.run(100)
  }

  /** Checks that each job is popped once. Returns the frames that were sent per job. */
  run(jobs: number): number {
    const { sent } = this.#cluster.network
    const { frames } = sent
    this.#target += jobs
    for (const _ of this.#producers) this.#push()
    this.#cluster.runTo(120_000, () => this.#received.length >= this.#target)
    expect(this.#received.toSorted()).toEqual(numbered('', this.#target).sort())
    return (sent.frames - frames) / jobs
  }

  #push(): void {
    if (this.#pushed === this.#target) return
    const job = this.#pushed++
    const queue = this.#queues[job % this.#queues.length]
    this.#producers[job % this.#producers.length]?.send(`lpush ${queue} ${job}`)
  }

  #work(worker: Connection, argv: readonly string[]): void {
    worker.session.run(0, argv, (reply) => {
      const plain = plainReply(reply)
      if (plain !== null) {
        this.#received.push(`${Array.isArray(plain) ? plain[1] : plain}`)
        this.#push()
      }
      this.#work(worker, argv)
    })
  }
}
