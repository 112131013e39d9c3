import { expect, test } from 'vitest'
import { compareBytes, utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { decodeCommand } from '../../../../../src/base/protocol/commands/command.ts'
import type { NodeReplicas } from '../../../../../src/core/replication/node-replicas.ts'
import type { ReadView } from '../../../../../src/core/replication/partition/read-view.ts'
import type { Replica } from '../../../../../src/core/replication/replica.ts'
import type { Responder } from '../../../../../src/core/replication/replies.ts'
import { EXPIRED_KEYS } from '../../../../../src/core/replication/sweeping/expired-keys.ts'
import { Sweeper } from '../../../../../src/core/replication/sweeping/sweeper.ts'
import { expiryKey } from '../../../../../src/core/state/rows/row-keys.ts'

const NOW = 1_000

function expectIn(this: { soonest: number }, time: number): void {
  this.soonest = Math.min(this.soonest, time)
}

/** A fake leader with an expired key for each of `names`. */
class Group {
  readonly swept: string[] = []
  /** If false, swept rows stay in the store. */
  isFlushing = true
  /** If true, commands are rejected. */
  isFailing = false
  readonly diskSpace = { isBehind: false }
  readonly #rows: Uint8Array[]
  readonly #sweeper: Sweeper
  #now = 0

  constructor(names: readonly string[], isHeld: (name: string) => boolean) {
    this.#rows = names.map((name) => expiryKey(NOW - 1, utf8(name))).sort(compareBytes)
    const replica = {
      group: 1,
      mayServe: true,
      tryRead: () => view,
      expiryPause: { stops: () => false },
      writePause: { stops: () => false },
      lockTable: { sets: { size: 0 } },
      expiryHolds: { keeps: () => false },
      log: { isCurrent: true },
      clock: { peek: () => NOW },
      state: {
        chunks: {},
        barriers: { all: [] },
        expiries: { soonest: 0, schedule: expectIn },
        transactions: { holderOf: (key: Uint8Array) => isHeld(utf8Text(key) ?? '') || undefined }
      },
      propose: (bytes: Uint8Array, responder: Responder) => this.#sweep(bytes, responder)
    } as unknown as Replica
    const nodeReplicas = {
      clock: { monotonic: () => this.#now },
      replicas: () => [replica],
      diskSpace: this.diskSpace,
      clusterVersion: () => 3
    }
    const view: Pick<ReadView, 'range'> = {
      range: ({ range, limit }, done) => {
        const found = this.#rows.filter((row) => compareBytes(row, range.gte) >= 0)
        const entries = found.slice(0, limit).map((row) => [row, new Uint8Array(0)] as const)
        done({ entries, next: found[limit] })
      }
    }
    this.#sweeper = new Sweeper(EXPIRED_KEYS, nodeReplicas as unknown as NodeReplicas)
  }

  tick(times: number): void {
    for (let i = 0; i < times; i++) {
      this.#now += 200
      this.#sweeper.tick(this.#now)
    }
  }

  #sweep(bytes: Uint8Array, responder: Responder): void {
    if (this.isFailing) {
      responder.respond({ outcome: 'rejected' } as never)
      return
    }
    const { operation } = decodeCommand(bytes)
    if (operation.type !== 'sweep') throw new Error(`the sweeper proposed ${operation.type}`)
    for (const key of operation.keys) this.swept.push(utf8Text(key) ?? '')
    if (this.isFlushing) this.#flush()
    responder.respond({ outcome: 'ok' } as never)
  }

  #flush(): void {
    const names = new Set(this.swept)
    this.#rows.splice(
      0,
      Number.POSITIVE_INFINITY,
      ...this.#rows.filter((row) => !names.has(utf8Text(row.subarray(9)) ?? ''))
    )
  }
}

test('keys held by a stuck transaction do not block the sweep', () => {
  const names = Array.from({ length: 2_000 }, (_, i) => `${10_000 + i}`)
  let isLost = true
  const group = new Group(names, (name) => isLost && Number(name) < 11_000)
  group.tick(20)
  expect(group.swept.toSorted()).toEqual(names.slice(1_000))
  isLost = false
  group.tick(20)
  expect(group.swept.toSorted()).toEqual(names)
})

test('swept rows that are still in the store do not block the sweep', () => {
  const names = Array.from({ length: 1_500 }, (_, i) => `${10_000 + i}`)
  const group = new Group(names, () => false)
  group.isFlushing = false
  group.tick(6)
  expect(group.swept.toSorted()).toEqual(names)
})

test('a sweep stays within the budget of a tick, and is repeated after a failure', () => {
  const names = Array.from({ length: 1_000 }, (_, i) => `${10_000 + i}`)
  const group = new Group(names, () => false)
  group.tick(1)
  expect(group.swept).toHaveLength(32 + 2 * 128)
  group.isFailing = true
  group.tick(10)
  group.isFailing = false
  group.tick(10)
  expect(group.swept).toEqual(names)
})

test('a sweep pauses while the flushes are behind', () => {
  const group = new Group(['a'], () => false)
  group.diskSpace.isBehind = true
  group.tick(5)
  expect(group.swept).toEqual([])
  group.diskSpace.isBehind = false
  group.tick(1)
  expect(group.swept).toEqual(['a'])
})
