import { mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { assert } from '../../src/base/platform/assert.ts'
import { utf8 } from '../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../src/base/protocol/command.ts'
import { encodeBody } from '../../src/core/state/log/log-entry.ts'
import { loadSavedState, NO_ROWS } from '../../src/core/state/saved-state/meta.ts'
import { StateMachine } from '../../src/core/state/state-machine.ts'
import { openFiles } from '../../src/core/storage/disk/files.ts'
import { openLevel } from '../../src/core/storage/leveldb/database/open-level.ts'
import { WriteBackCache } from '../../src/core/storage/write-back-cache.ts'
import { keep, type Section, timed, type Work } from './measure.ts'
import { transactionSection } from './transactions.ts'

// The cost of applying committed puts: session table, key records, state digest, and the write-back
// cache over a real LevelDB.

const KEYS = Array.from({ length: 20_000 }, (_, i) => utf8(`bench/${i}`))
const VALUE = new Uint8Array(100).fill(0x61)
const TIME = 1_800_000_000_000

/** Generates consecutive log entries of one group. */
class Entries {
  readonly machine: StateMachine
  readonly #sessions: readonly string[]
  readonly #seqs: number[]
  #next = 0

  constructor(cache: WriteBackCache, group: number, sessions: number) {
    const options = { group, table: cache.table(group) }
    this.machine = new StateMachine(options, loadSavedState(undefined, NO_ROWS))
    this.#sessions = Array.from({ length: sessions }, (_, i) => i.toString(16).padStart(32, '0'))
    this.#seqs = this.#sessions.map(() => 0)
  }

  make(commands: number): Uint8Array {
    return encodeBody(
      TIME,
      Array.from({ length: commands }, () => this.#command())
    )
  }

  #command(): Uint8Array {
    const who = this.#next++ % this.#sessions.length
    const seq = (this.#seqs[who] ?? 0) + 1
    this.#seqs[who] = seq
    const key = KEYS[(this.#next * 7_919) % KEYS.length] as Uint8Array
    const session = this.#sessions[who] as string
    const operation = { type: 'put', key, value: VALUE } as const
    return encodeCommand({ session, seq, ackedUpTo: seq - 1, knownApplied: 0, operation })
  }
}

function applies(
  cache: WriteBackCache,
  group: number,
  shape: [batch: number, sessions: number]
): Work {
  const [batch, sessions] = shape
  const entries = new Entries(cache, group, sessions)
  return {
    name: `apply, ${batch} in an entry, ${sessions} sessions`,
    step: batch,
    prepare: (count) => {
      const bodies = Array.from({ length: count / batch }, () => entries.make(batch))
      return () => {
        const { machine } = entries
        for (const body of bodies) {
          const answers = machine.apply(machine.applied.index + 1, 1, body)
          assert(answers[0]?.type === 'result', 'a command was rejected')
        }
        keep(machine)
      }
    }
  }
}

function reads(entries: Entries): Work {
  for (let i = 0; i < KEYS.length; i++) {
    entries.machine.apply(entries.machine.applied.index + 1, 1, entries.make(1))
  }
  return {
    name: 'read a key',
    prepare: (count) => () => {
      for (let i = 0; i < count; i++) {
        keep(entries.machine.read(KEYS[(i * 7_919) % KEYS.length] as Uint8Array))
      }
    }
  }
}

export async function stateSections(seconds: number, base: string): Promise<Section[]> {
  const directory = mkdtempSync(join(base, 'state-'))
  const store = await openLevel(join(directory, 'state'))
  const cache = new WriteBackCache(store, {
    valueDisk: openFiles(join(directory, 'state')),
    onFault: (fault) => {
      throw fault
    }
  })
  const works = [
    applies(cache, 1, [1, 1]),
    applies(cache, 2, [16, 1]),
    applies(cache, 3, [16, 256]),
    reads(new Entries(cache, 4, 1))
  ]
  const puts = timed('State: puts of 100 bytes on 20,000 keys', works, seconds)
  const transactions = transactionSection(seconds, cache)
  await new Promise<void>((resolve) => cache.close(resolve))
  rmSync(directory, { recursive: true })
  return [puts, transactions]
}
