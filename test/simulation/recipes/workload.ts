import { isDeepStrictEqual } from 'node:util'
import { hasCode, isTemporary } from '../../../src/client/calls/promises.ts'
import { hold, type KeyMesh, type Lock, type Runtime } from '../../../src/client/index.ts'
import { type Job, queue } from '../../../src/layers/queue/index.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'

export interface RecipeCounts {
  /** Fenced writes of leaders, and the grants under which they were made. */
  readonly writes: number
  readonly terms: number
  readonly completed: number
  readonly dead: number
  /** Calls of a job's handler after its first. */
  readonly repeated: number
}

const ATTEMPTS = 4
const TTL_MS = 1_500
const REGISTRY_TTL_MS = 10_000
const SETTLED_MS_MAX = 45_000

/** Each application is an instance of a registry, a candidate, a producer and a worker. */
export class RecipeWorkload {
  readonly #runtime: Runtime
  readonly #onError: (error: unknown) => void
  readonly #alive = new Set<string>()
  /** The token under which a leader raised the counter to each value. */
  readonly #writes = new Map<number, number>()
  /** The orders whose transaction was acknowledged. */
  readonly #orders: string[] = []
  readonly #attempts = new Map<string, number[]>()
  /** Ends everything but the registry and the election. */
  readonly #stop = new AbortController()
  #isOrdering = true
  #outcomes = { completed: 0, dead: 0 }

  constructor(runtime: Runtime, onError: (error: unknown) => void) {
    this.#runtime = runtime
    this.#onError = onError
  }

  get counts(): RecipeCounts {
    const repeated = [...this.#attempts.values()].reduce((sum, { length }) => sum + length - 1, 0)
    const terms = new Set(this.#writes.values()).size
    return { writes: this.#writes.size, terms, ...this.#outcomes, repeated }
  }

  start(kv: KeyMesh, name: string): void {
    const { signal } = this.#stop
    const options = { concurrency: 2, attempts: ATTEMPTS, backoff: 100, ttl: TTL_MS, signal }
    this.#alive.add(name)
    Promise.all([
      hold(kv, `api/${name}`, { value: name, ttl: REGISTRY_TTL_MS }),
      this.#campaign(kv, name),
      this.#useSemaphore(kv, name),
      this.#order(kv, name),
      queue<string>(kv, 'charges').work(options, (job) => this.#charge(kv, job))
    ]).catch(this.#onError)
  }

  onKilled(name: string): void {
    this.#alive.delete(name)
  }

  #campaign(kv: KeyMesh, name: string): Promise<void> {
    let isRunning = false
    const lead = async (lock: Lock): Promise<void> => {
      // A leader ignores its signal for a while, so that the fence has to stop it.
      for (let i = 0; i < 8; i++) {
        const leader = await kv.get('leader')
        const { value } = await kv.increment('writes', 1, { fence: lock })
        if (leader !== name) throw new Violation(`${name} could write while ${leader} was leader`)
        this.#writes.set(value, lock.token)
        await kv.runtime.sleep(150)
      }
    }
    return hold(kv, 'leader', { value: name, ttl: TTL_MS }, async (lock) => {
      if (isRunning) throw new Violation(`${name} runs two callbacks at once`)
      isRunning = true
      try {
        while (!lock.signal.aborted) await lead(lock).catch(unlessContention)
      } finally {
        isRunning = false
      }
    })
  }

  /** The simulator's invariants check the limit and the leased keys. */
  async #useSemaphore(kv: KeyMesh, name: string): Promise<void> {
    const { signal } = this.#stop
    while (!signal.aborted) {
      await hold(kv, '{s}', { limit: 2, ttl: TTL_MS, signal }, async (lock) => {
        for (const key of ['{s}last', `{s}${name}`])
          await kv.put(key, 0, { lease: lock }).catch(unlessContention)
        await kv.runtime.sleep(300 * kv.runtime.random())
      })
    }
  }

  /**
   * The transactions also hold leased keys, which then have to wait for their decision. Now and
   * then the registration is deleted, which `hold` has to undo.
   */
  async #order(kv: KeyMesh, name: string): Promise<void> {
    const charges = queue<string>(kv, 'charges')
    const { random, sleep } = kv.runtime
    for (let i = 0; this.#isOrdering; i++) {
      const order = `${name}-${i}`
      const placed = kv.transaction(async (tx) => {
        if (random() < 0.5) await tx.getMany(['leader', '{s}last'])
        tx.put(`order/${order}`, true)
        charges.add(tx, order, { delay: random() < 0.3 ? Math.ceil(random() * 1_000) : 0 })
      })
      await placed.then(() => void this.#orders.push(order), unlessTemporary)
      if (random() < 0.05) await kv.delete(`api/${name}`).catch(unlessTemporary)
      await sleep(400 * random())
    }
  }

  async #charge(kv: KeyMesh, job: Job<string>): Promise<void> {
    const { value: order, attempt } = job
    const before = this.#attempts.get(order) ?? []
    if (attempt > ATTEMPTS || before.includes(attempt))
      throw this.#fail(`${order} has attempt ${attempt} after ${before}`)
    this.#attempts.set(order, [...before, attempt])
    const { random, sleep } = kv.runtime
    await sleep(random() < 0.03 ? 2_000 : 50 * random())
    if (random() < 0.3) throw new Error('the payment has failed')
    try {
      await job.complete((tx) => tx.increment(`paid/${order}`))
    } catch (error) {
      // A worker takes back an attempt for which the queue's partition was unavailable.
      const others = this.#attempts.get(order)?.filter((one) => one !== attempt) ?? []
      if (hasCode(error, 'unavailable')) this.#attempts.set(order, others)
      throw error
    }
  }

  /** Every order is paid once or is a dead letter, and nothing else is. */
  async checkJobs(kv: KeyMesh): Promise<void> {
    this.#isOrdering = false
    const isOpen = async (prefix: string) => (await read(kv, `queue/{charges}/${prefix}`)).size > 0
    let problem = ''
    await this.#until(
      () => problem,
      async () => {
        const orders = await read(kv, 'order/')
        const paid = await read(kv, 'paid/')
        const dead: string[] = []
        for await (const { value } of queue<string>(kv, 'charges').deadLetters()) dead.push(value)
        const twice = [...paid].find(([order, count]) => count !== 1 || dead.includes(order))
        if (twice !== undefined) throw new Violation(`${twice[0]} was completed twice`)
        const lost = this.#orders.filter((order) => !orders.has(order))
        const open = [...orders.keys()].filter((one) => !paid.has(one) && !dead.includes(one))
        problem = `lost orders: ${lost}; orders without an outcome: ${open}`
        this.#outcomes = { completed: paid.size, dead: dead.length }
        if (lost.length + open.length > 0 || paid.size + dead.length !== orders.size) return false
        problem = 'the queue has keys left'
        return !(await isOpen('pending/')) && !(await isOpen('tries/'))
      }
    )
    this.#stop.abort()
  }

  /** Exactly the live instances are registered, and an outage of the cluster drops none. */
  async checkRegistry(kv: KeyMesh, outage: () => Promise<void>): Promise<void> {
    const alive = [...this.#alive].sort()
    let revisions = new Map<string, unknown>()
    const isComplete = async (): Promise<boolean> => {
      revisions = await read(kv, 'api/', 'revision')
      return isDeepStrictEqual([...revisions.keys()].sort(), alive)
    }
    const problem = () => `${alive} are alive, but ${[...revisions.keys()]} are registered`
    // A grant that the faults have almost used up may still end.
    await this.#runtime.sleep(REGISTRY_TTL_MS)
    await this.#until(problem, isComplete)
    const before = revisions
    await outage()
    await this.#runtime.sleep(REGISTRY_TTL_MS + 5_000)
    await this.#until(problem, isComplete)
    const dropped = alive.filter((name) => before.get(name) !== revisions.get(name))
    if (dropped.length > 0) throw new Violation(`the outage has dropped ${dropped}`)
  }

  /** There is a leader again, and none has written after its successor. */
  async checkLeaders(kv: KeyMesh): Promise<void> {
    const before = this.#writes.size
    await this.#until(
      () => 'no leader writes',
      async () => this.#writes.size > before && (await kv.has('leader'))
    )
    const tokens = [...this.#writes].sort(([a], [b]) => a - b).map(([, token]) => token)
    const late = tokens.findIndex((token, i) => token < (tokens[i - 1] ?? 0))
    if (late >= 0) throw new Violation(`token ${tokens[late]} wrote after ${tokens[late - 1]}`)
  }

  /** The queue would take an error of a handler for a failed attempt. */
  #fail(message: string): Violation {
    const violation = new Violation(message)
    this.#onError(violation)
    return violation
  }

  async #until(problem: () => string, condition: () => Promise<boolean>): Promise<void> {
    const { monotonic, sleep } = this.#runtime
    const deadline = monotonic() + SETTLED_MS_MAX
    while (!(await condition().catch(unlessTemporary))) {
      if (monotonic() > deadline) throw new Violation(`after ${SETTLED_MS_MAX} ms: ${problem()}`)
      await sleep(500)
    }
  }
}

async function read(kv: KeyMesh, prefix: string, field: 'value' | 'revision' = 'value') {
  const found = new Map<string, unknown>()
  for await (const entry of kv.namespace(prefix).scan()) found.set(entry.key, entry[field])
  return found
}

function unlessContention(error: unknown): void {
  if (!hasCode(error, 'contention')) throw error
}

function unlessTemporary(error: unknown): void {
  if (!isTemporary(error)) unlessContention(error)
}
