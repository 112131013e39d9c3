import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { ChangeBatch } from '../../../src/client/api/changes-api.ts'
import type { Entry } from '../../../src/client/api/key-api.ts'

// This runs both in the simulator and on real processes.

interface Version {
  readonly revision: number
  /** The value, or the hash of a long one. */
  readonly text: string
}

export type State = ReadonlyMap<string, Version>

export interface FoldedMoment {
  readonly cursor: string
  readonly state: State
}

type Stored = Pick<Entry<Uint8Array>, 'revision' | 'value'>

const TEXT_BYTES_MAX = 32
const DIFFERENCES_MAX = 5
const POLL_MS = 50

const versionOf = ({ revision, value }: Stored): Version => ({
  revision,
  text: value.length > TEXT_BYTES_MAX ? hash('md5', value) : Buffer.from(value).toString('latin1')
})

export const numberAt = (state: State, key: string): number => Number(state.get(key)?.text ?? 0)

export async function stateOf(entries: AsyncIterable<Entry<Uint8Array>>): Promise<State> {
  const state = new Map<string, Version>()
  for await (const entry of entries) state.set(entry.key, versionOf(entry))
  return state
}

/** Lists the first keys for which `show` differs. It returns undefined to leave a key out. */
export function differences(
  actual: State,
  expected: State,
  show = (version: Version, _key: string): string | undefined => JSON.stringify(version)
): string[] {
  const found: string[] = []
  for (const key of new Set([...actual.keys(), ...expected.keys()])) {
    const [is, wanted] = [actual.get(key), expected.get(key)].map((one) => one && show(one, key))
    if (is !== wanted) found.push(`${key} is ${is}; expected ${wanted}`)
    if (found.length === DIFFERENCES_MAX) break
  }
  return found
}

/** Applies the change feed to a map, and checks each `previous` and the state after each batch. */
export class FoldedFeed {
  events = 0
  readonly #kv: KeyMesh<Uint8Array>
  readonly #check: (state: State) => void
  readonly #state = new Map<string, Version>()
  readonly #stop = new AbortController()
  #cursor = ''

  constructor(kv: KeyMesh<Uint8Array>, check: (state: State) => void) {
    this.#kv = kv
    this.#check = check
  }

  /** Resolves after `stop`. Fails if the feed has to start over. */
  async run(): Promise<void> {
    const { signal } = this.#stop
    try {
      for await (const batch of this.#kv.changes({ initial: true, signal })) this.#apply(batch)
    } catch (error) {
      if (error !== signal.reason) throw error
    }
  }

  stop(): void {
    this.#stop.abort()
  }

  /** Resolves with the state after the latest batch, once that is complete and `isWanted`. */
  async moment(isWanted = (_state: State): boolean => true): Promise<FoldedMoment> {
    while (this.#cursor === '' || !isWanted(this.#state)) await this.#kv.runtime.sleep(POLL_MS)
    return { cursor: this.#cursor, state: new Map(this.#state) }
  }

  #apply({ type, events, cursor }: ChangeBatch<Uint8Array>): void {
    assert(type !== 'reset' || this.#state.size === 0, 'the feed has started over')
    for (const event of events) {
      const { key, previous } = event
      const [is, wanted] = [previous && versionOf(previous), this.#state.get(key)]
      assert.deepEqual({ key, previous: is }, { key, previous: wanted })
      if (event.type === 'put') this.#state.set(key, versionOf(event))
      else this.#state.delete(key)
    }
    this.events += events.length
    this.#cursor = cursor
    if (cursor !== '') this.#check(this.#state)
  }
}
