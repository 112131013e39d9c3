import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { connect, type KeyMesh, text } from 'keymesh'
import { Refused } from '../../cluster/refused.ts'
import type { Stage } from '../../cluster/stage.ts'
import type { Random } from '../../src/platform/random.ts'
import { Arena, HTTP_HEADERS, type Shape } from './arena.ts'
import { type Caller, ClientCaller, HttpCaller, insist } from './callers.ts'
import type { Fault } from './faults/fault.ts'
import { Namespaces } from './namespaces.ts'
import { Proxies } from './proxies.ts'
import { playRound, type RoundReport } from './round.ts'

const HTTP_CALLERS = 6
const CLIENTS = 2
const CALLERS_OF_A_CLIENT = 3

export interface TrialOptions {
  /** Name of the cluster's directory in the sandbox. */
  readonly name: string
  readonly shape: Shape
  /** If false, the nodes run behind proxies. */
  readonly isApart: boolean
  /** Upper bound for the random durations of a fault. */
  readonly msMax?: number
  readonly say: (what: string) => void
}

/** One cluster with its callers. */
export class Trial {
  readonly arena: Arena
  readonly #clients: KeyMesh<string>[] = []
  readonly #callers: Caller[] = []

  readonly #options: TrialOptions

  private constructor(arena: Arena, options: TrialOptions) {
    this.arena = arena
    this.#options = options
  }

  /**
   * Starts the cluster and its callers. Throws a UserError if the cluster does not become healthy.
   */
  static async open(stage: Stage, options: TrialOptions): Promise<Trial> {
    const { name, shape, isApart } = options
    const directory = join(stage.directory, name)
    mkdirSync(directory)
    const places = shape.nodes + 1
    let arena: Arena | undefined
    const network = isApart
      ? new Namespaces(places)
      : await Proxies.open(places, () => arena?.pids ?? [])
    arena = new Arena({ stage, directory, network, ...shape })
    const trial = new Trial(arena, options)
    await arena.form()
    const ill = await arena.healthy()
    if (ill !== undefined) throw new Refused(`the new cluster is not healthy: ${ill}`)
    await trial.#call()
    return trial
  }

  async #call(): Promise<void> {
    const urls = this.arena.all.map((node) => this.arena.url(node))
    for (let i = 0; i < HTTP_CALLERS; i++) {
      this.#callers.push(new HttpCaller(`http-${i}`, urls, HTTP_HEADERS, i))
    }
    for (let i = 0; i < CLIENTS; i++) {
      const { clusterKey } = Arena
      const kv = await connect({ seeds: this.arena.seeds, codec: text, clusterKey })
      this.#clients.push(kv)
      for (let j = 0; j < CALLERS_OF_A_CLIENT; j++) {
        this.#callers.push(new ClientCaller(`client-${i}-${j}`, `client-${i}`, kv))
      }
    }
  }

  /** Runs one round. `name` is the prefix of the round's keys. */
  async play(name: string, fault: Fault, random: Random): Promise<RoundReport> {
    const { arena } = this
    const callers = this.#callers
    const { say, msMax = Number.POSITIVE_INFINITY } = this.#options
    return await playRound({ name, arena, callers, random, msMax, say }, fault)
  }

  /** Reads the acknowledged writes of earlier rounds and describes the lost ones. */
  async recall(reports: readonly RoundReport[]): Promise<string[]> {
    const left = reports.flatMap(({ settled }) => settled).values()
    const missing: string[] = []
    const read = async (caller: Caller): Promise<void> => {
      for (const { key, value } of left) {
        const asked = { key, call: { type: 'get' }, consistency: 'strong' } as const
        const { outcome } = await insist(caller, asked)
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
    await this.arena.end()
  }
}
