import { spawn } from '../../../src/base/platform/coroutine.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { DATABASES } from '../../../src/base/protocol/redis/databases.ts'
import type { Reply } from '../../../src/client/redis/reply.ts'
import { updateSettings, withPlacement } from '../../../src/client/redis/settings.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { type PlainReply, plainReply } from '../../support/redis/plain-reply.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { callersOf, Workers, type Workload, type WorkloadDeps } from '../harness/workers.ts'
import { checkHistory, type Recorded } from './history.ts'
import { MODELS, type ModelCall } from './model.ts'

const TYPES = [
  'strings',
  'lists',
  'lists',
  'sets',
  'hashes',
  'expiringFields',
  'sortedSets',
  'streams'
] as const
const SPREAD_DATABASE = 1
/** A few elements of this size fill a page. */
const ELEMENT_BYTES = 900
/** A pair of keys is replaced at these limits, which keeps the search for an order short. */
const CALLS_PER_PAIR_MAX = 60
const OPEN_CALLS_PER_PAIR_MAX = 6
const PAIRS = 3
/** A worker sends its next command after this time, so that a fault does not stop the load. */
const PATIENCE_MS = 1_000

/** Two keys of one type, in one partition or in two. */
interface Pair {
  readonly type: (typeof TYPES)[number]
  readonly database: number
  readonly keys: readonly [string, string]
  readonly history: Set<Recorded>
}

/** Reports the reply, that the call had no effect, or that its outcome is unknown. */
type End = (outcome: { readonly reply: PlainReply } | 'failed' | 'unknown') => void

/**
 * Goal: Redis commands are linearizable and run exactly once, also over two partitions, when they
 * block, and beside plain writes. Method: connections to random nodes run commands on pairs of
 * keys, and the history of each pair must be explained by a model of its type.
 */
export class RedisWorkload implements Workload {
  answered = 0
  readonly #cluster: SimulatedCluster
  readonly #workers: Workers
  readonly #pairs: Pair[] = []
  readonly #active: Pair[] = []
  #moment = 0
  #unusedDatabase = SPREAD_DATABASE + 1

  constructor(cluster: SimulatedCluster, deps: WorkloadDeps) {
    this.#cluster = cluster
    this.#workers = new Workers(callersOf(cluster, deps.process), deps)
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  /** The choice of `spread` races with the first commands. Either placement must work. */
  start(): void {
    const router = this.#cluster.clients[0]?.router
    if (router !== undefined) {
      const options = { timeoutMs: 5_000 }
      spawn(
        updateSettings(router, options, (all) => withPlacement(all, SPREAD_DATABASE, 'spread')),
        () => {}
      )
    }
    this.#workers.loop({ pauseMsMax: 250, concurrency: 2 }, (_, done) => {
      let hasContinued = false
      const proceed = (): void => {
        if (!hasContinued) done()
        hasContinued = true
      }
      this.#workers.process.timers.after(PATIENCE_MS, proceed)
      this.#step(proceed)
    })
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  readAll(): void {
    const read = (pair: Pair, isSwapped: boolean): void => {
      const call = this.#callsOf(pair, pair.type, isSwapped)[0] as ModelCall
      const end = this.#record(pair, call, isSwapped)
      this.#send(this.#workers.oneOf(this.#cluster.intactNodes).server, pair, call, (outcome) => {
        if (typeof outcome === 'string') read(pair, isSwapped)
        end(typeof outcome === 'string' ? 'failed' : outcome)
      })
    }
    for (const pair of this.#pairs) for (const isSwapped of [false, true]) read(pair, isSwapped)
  }

  check(): void {
    for (const { database, keys, history } of this.#pairs) {
      const problem = checkHistory([...history])
      if (problem !== undefined) throw new Violation(`${keys} in database ${database}: ${problem}`)
    }
  }

  #step(done: () => void): void {
    const workers = this.#workers
    const pair = this.#drawPair()
    if (pair.database === 0 && workers.random.below(12) === 0) {
      this.#deleteByClient(pair, done)
      return
    }
    const isSwapped = workers.random.below(2) === 0
    const { server } = workers.oneOf(this.#cluster.nodes)
    const mayFlush = pair.database > SPREAD_DATABASE
    const rare = mayFlush && workers.random.below(3) > 0 ? 'wholeDatabase' : 'anyType'
    const type = workers.random.below(mayFlush ? 4 : 8) === 0 ? rare : pair.type
    const call = workers.oneOf(this.#callsOf(pair, type, isSwapped))
    const end = this.#record(pair, call, isSwapped)
    this.#send(server, pair, call, (outcome) => {
      end(outcome)
      done()
    })
  }

  #drawPair(): Pair {
    const { random } = this.#workers
    const slot = random.below(PAIRS)
    const active = this.#active[slot]
    const history = [...(active?.history ?? [])]
    const open = history.filter(({ returnedAt }) => returnedAt === undefined)
    if (active && history.length < CALLS_PER_PAIR_MAX && open.length < OPEN_CALLS_PER_PAIR_MAX)
      return active
    const id = this.#pairs.length
    const isAlone = this.#unusedDatabase < DATABASES && random.below(3) === 0
    const shared = random.below(3) === 0 ? SPREAD_DATABASE : 0
    const pair: Pair = {
      type: this.#workers.oneOf(TYPES),
      database: isAlone ? this.#unusedDatabase++ : shared,
      keys: [`a${id}`, !isAlone && random.below(3) === 0 ? `{b${id}}` : `b${id}`],
      history: new Set()
    }
    this.#pairs.push(pair)
    this.#active[slot] = pair
    return pair
  }

  #callsOf({ keys }: Pair, type: keyof typeof MODELS, isSwapped: boolean): readonly ModelCall[] {
    const [a, b] = isSwapped ? [keys[1], keys[0]] : keys
    const serial = ++this.#moment
    const element = `${serial}`.padStart(6, '0').padEnd(ELEMENT_BYTES)
    const common = `common${this.#workers.random.below(3)}`.padEnd(ELEMENT_BYTES)
    return MODELS[type]({ a, b, element, serial, common })
  }

  #record({ history }: Pair, call: ModelCall, isSwapped: boolean): End {
    const recorded: Recorded = { call, isSwapped, calledAt: ++this.#moment }
    const end = this.#workers.begin()
    history.add(recorded)
    if (call.later) history.add({ call: call.later, isSwapped, calledAt: ++this.#moment })
    return (outcome) => {
      end()
      if (outcome === 'failed') history.delete(recorded)
      if (typeof outcome === 'string') return
      this.answered++
      recorded.returnedAt = ++this.#moment
      recorded.reply = outcome.reply
    }
  }

  #send(
    server: NodeServer | undefined,
    { database }: Pair,
    { commands }: ModelCall,
    end: End
  ): void {
    const { timers } = this.#workers.process
    let hasEnded = false
    const endOnce: End = (outcome) => {
      if (!hasEnded) end(outcome)
      hasEnded = true
    }
    const checkNode = (): void => {
      const node = this.#cluster.nodes.find((other) => other.server === server)
      if (server === undefined) endOnce('failed')
      else if (node === undefined || node.absence !== undefined) endOnce('unknown')
      else if (!hasEnded) timers.after(200, checkNode)
    }
    timers.after(200, checkNode)
    const { features } = this.#cluster.nodes.find((node) => node.server === server) ?? {}
    features?.redis.use((service) => {
      const session = service.openSession()
      const onReply = (reply: Reply): void => endOnce(outcomeOf(plainReply(reply)))
      if (commands.length > 1) session.exec(database, commands, onReply)
      else session.run(database, commands[0] ?? [], onReply)
    })
  }

  #deleteByClient(pair: Pair, done: () => void): void {
    const [name] = pair.keys
    const call: ModelCall = {
      commands: [['plain delete', name]],
      apply: (elements) => (elements.splice(0).length > 0 ? 'deleted' : 'absent')
    }
    const end = this.#record(pair, call, false)
    const operation = {
      kind: 'mutate',
      operation: { type: 'delete', key: utf8(`{redis:0}${name}`) }
    } as const
    this.#workers.call(this.#workers.first, { operation, timeoutMs: 4_000 }, (outcome) => {
      if (outcome.ok) end({ reply: 'result' in outcome ? outcome.result.type : null })
      else end(outcome.failure.outcome === 'unknown' ? 'unknown' : 'failed')
      done()
    })
  }
}

/** Any other error is a reply like any other, which the model must explain. */
function outcomeOf(reply: PlainReply): Parameters<End>[0] {
  // In a transaction too, the only write is then refused.
  if (`${reply}`.startsWith('-ERR the request needs cluster version')) return 'failed'
  if (typeof reply !== 'string') return { reply }
  if (/^-(TRYAGAIN|ERR too_few_nodes)/.test(reply)) return 'failed'
  // The connection is open, so a timeout is no reason for an unknown outcome.
  if (/unknown_outcome: no reply arrived within/.test(reply)) return { reply }
  return /^-ERR (unknown_outcome|the command failed, but may have)/.test(reply)
    ? 'unknown'
    : { reply }
}
