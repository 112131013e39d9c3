import type { Random } from '../../../src/base/platform/random.ts'
import { KeyMeshError } from '../../../src/base/protocol/errors.ts'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { checkListAppend } from '../../support/checkers/list-append/list-append.ts'
import type { Step, Transaction } from '../../support/checkers/list-append/transactions.ts'
import type { Program } from '../../support/simulation/program.ts'
import {
  drawPrefixes,
  drawScan,
  get,
  keyOf,
  type Observation,
  PREFIXES,
  type Slot,
  scan
} from './reads.ts'

/** Under each prefix, this many lists are in use. */
const WINDOW = 4
/** The window moves on after this many appends, so that there are always keys to create. */
const APPENDS_PER_MOVE = 3
const LIFE_MS_MAX = 600
const SLOW_MS_MAX = 1_200
const VISITOR = 'visitor'
const GONE = 'gone'

/** Thrown by a callback. Its reads must have been consistent all the same. */
const DECLINED = new Error('the callback declines')

type Recording = { -readonly [Field in keyof Transaction]: Transaction[Field] }

const restAt = (position: number): string => String(position).padStart(5, '0')

/**
 * Goal: callbacks and single writes are strictly serializable, without phantoms. Method: keys hold
 * lists, as for Elle, and a scan counts as a read of every key that it has passed, present or not.
 *
 * Between the lists are *visitors*: keys that are created once, and then expire, lose their lease
 * or are deleted. To the checker a visitor is an empty list, to which its end appends an element.
 */
export class Lists {
  readonly #program: Program
  readonly #random: Random
  readonly #history: Recording[] = []
  /** The visitors whose creation was acknowledged, so that absence means their end. */
  readonly #visitors: Slot[] = []
  #appends = 0
  #drawn = 0

  constructor(program: Program, random: Random) {
    this.#program = program
    this.#random = random
  }

  get counts(): { readonly writing: number; readonly readOnly: number; readonly visitors: number } {
    const committed = this.#history.filter(({ outcome }) => outcome === 'ok')
    const callbacks = committed.filter(({ client }) => client === 'callback')
    const writing = callbacks.filter(({ steps }) => steps.some(isAppend)).length
    return { writing, readOnly: callbacks.length - writing, visitors: this.#visitors.length }
  }

  /** Reads in several turns, and in two of three transactions appends to some lists. */
  readonly transact = (kv: KeyMesh): Promise<void> => {
    const random = this.#random
    const appends = random.below(3)
    const declines = appends > 0 && random.below(8) === 0
    const slowMs = random.below(8) === 0 ? random.below(SLOW_MS_MAX) : 0
    return this.#record('callback', async (recording) => {
      const callback = async (tx: Tx): Promise<void> => {
        const seen = await this.#readSome(tx, slowMs / tx.attempt)
        const steps = seen.map(readStep)
        for (const slot of new Map(this.#some(appends).map((it) => [keyOf(it), it])).values()) {
          // Getting a scanned key would add a check that hides the faults of the range's.
          let read = seen.find(([key]) => key === keyOf(slot))
          if (read === undefined) {
            read = (await get(tx, [slot]))[0] as Observation
            steps.push(readStep(read))
          }
          const [key, list = []] = read
          const element = `e${++this.#drawn}`
          tx.put(key, [...(list as string[]), element])
          if (!declines) steps.push({ type: 'append', key, element })
        }
        recording.steps = steps
        if (declines) throw DECLINED
      }
      await kv.transaction(callback, { timeout: 5_000 }).catch((error) => {
        if (error !== DECLINED) throw error
      })
    })
  }

  /**
   * Scans the lists of one prefix, and appends to one of them. Of two copies that begin together,
   * both scan the same range, and the second commit arrives before the first is applied.
   */
  readonly skew = (kv: KeyMesh): Promise<void> => {
    const first = this.#first
    const prefixes = [PREFIXES[first % PREFIXES.length] as string]
    const range = { prefixes, start: restAt(first), end: restAt(first + WINDOW), reverse: false }
    const slots = this.#lists.filter(({ prefix }) => prefixes.includes(prefix))
    const key = keyOf(pick(this.#random, slots))
    return this.#record('callback', async (recording) => {
      const callback = async (tx: Tx): Promise<void> => {
        const seen = await scan(tx, range, slots)
        const element = `e${++this.#drawn}`
        tx.put(key, [...((new Map(seen).get(key) ?? []) as string[]), element])
        recording.steps = [...seen.map(readStep), { type: 'append', key, element }]
      }
      await kv.transaction(callback, { timeout: 5_000 })
    })
  }

  /** Appends to a list, or creates it, with a conditional put. */
  readonly append = (kv: KeyMesh): Promise<void> =>
    this.#record('put', async (recording) => {
      const key = keyOf(pick(this.#random, this.#lists))
      const { value = [], revision = 0 } = (await kv.getEntry<string[]>(key)) ?? {}
      const element = `e${++this.#drawn}`
      recording.steps = [readStep([key, value]), { type: 'append', key, element }]
      await kv.put(key, [...value, element], { ifRevision: revision })
    })

  readonly visit = async (kv: KeyMesh): Promise<void> => {
    const { prefix, rest } = pick(this.#random, this.#lists)
    const slot = { prefix, rest: `${rest} ${VISITOR} ${++this.#drawn}` }
    const key = keyOf(slot)
    const lifeMs = 1 + this.#random.below(LIFE_MS_MAX)
    const end = pick(this.#random, ['ttl', 'touch', 'lease', 'delete'] as const)
    this.#begin(end).steps = [{ type: 'append', key, element: GONE }]
    await using lease = end === 'lease' ? await kv.lock(key, { ttl: 1_000 }) : undefined
    try {
      await kv.put(key, true, end === 'ttl' ? { ttl: lifeMs } : lease ? { lease } : {})
    } catch (error) {
      // A fault can end the lease before the put.
      if (lease && error instanceof KeyMeshError && error.code === 'fenced') return
      throw error
    }
    this.#visitors.push(slot)
    await this.#program.runtime.sleep(lifeMs / 2)
    if (end === 'touch') await kv.touch(key, lifeMs)
    if (end === 'delete') await kv.delete(key)
  }

  /** Reads every list, so that the checker knows the order of all appends. */
  async check(kv: KeyMesh): Promise<void> {
    const end = this.#first + WINDOW
    for (let start = 0; start < end; start += WINDOW) {
      await this.#record('final read', async (recording) => {
        const slots = listsFrom(start)
        const seen = await kv.transaction((tx) => get(tx, slots), { timeout: 60_000 })
        recording.steps = seen.map(readStep)
      })
    }
    const [anomaly] = checkListAppend(this.#history)
    if (anomaly !== undefined) throw new Violation(`callbacks: ${anomaly.message}`)
  }

  get #first(): number {
    return Math.floor(this.#appends / APPENDS_PER_MOVE)
  }

  get #lists(): readonly Slot[] {
    return listsFrom(this.#first)
  }

  #some(count: number, slots = this.#lists): readonly Slot[] {
    return Array.from({ length: count }, () => pick(this.#random, slots))
  }

  /** The reads of a turn are concurrent. */
  async #readSome(tx: Tx, slowMs: number): Promise<Observation[]> {
    const random = this.#random
    const first = this.#first
    const visitors = this.#visitors.filter(({ rest }) => rest >= restAt(first))
    const slots = [...this.#lists, ...visitors]
    const read = (): Promise<Observation[]> => {
      if (random.below(3) === 0) return get(tx, this.#some(1 + random.below(3), slots))
      const start = first + random.below(WINDOW)
      const end = Math.min(first + WINDOW, start + 1 + random.below(WINDOW))
      const range = { prefixes: drawPrefixes(random), start: restAt(start), end: restAt(end) }
      return scan(tx, drawScan(random, range), slots)
    }
    const seen: Observation[] = []
    for (let turns = 1 + random.below(2); turns > 0; turns--) {
      const reads = Array.from({ length: 1 + random.below(2) }, read)
      seen.push(...(await Promise.all(reads)).flat())
      if (slowMs > 0) await this.#program.runtime.sleep(slowMs / 2)
    }
    return seen
  }

  /** The outcome stays unknown if the client is killed. */
  #begin(client: string): Recording {
    const called = this.#program.cluster.sim.now
    const recording: Recording = {
      client,
      called,
      returned: undefined,
      outcome: 'unknown',
      steps: []
    }
    this.#history.push(recording)
    return recording
  }

  async #record(client: string, run: (recording: Recording) => Promise<void>): Promise<void> {
    const recording = this.#begin(client)
    try {
      await run(recording)
      recording.outcome = 'ok'
      this.#appends += recording.steps.filter(isAppend).length
    } catch (error) {
      if (error instanceof KeyMeshError && error.outcome !== 'unknown') recording.outcome = 'failed'
      throw error
    } finally {
      recording.returned = this.#program.cluster.sim.now
    }
  }
}

const isAppend = ({ type }: Step): boolean => type === 'append'

function listsFrom(first: number): readonly Slot[] {
  const rests = Array.from({ length: WINDOW }, (_, i) => restAt(first + i))
  return PREFIXES.flatMap((prefix) => rests.map((rest) => ({ prefix, rest })))
}

function readStep([key, value]: Observation): Step {
  if (key.includes(VISITOR)) return { type: 'read', key, elements: value ? [] : [GONE] }
  return { type: 'read', key, elements: (value ?? []) as string[] }
}
