import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { Result } from '../../../../../src/base/protocol/commands/result.ts'
import { encodeBody } from '../../../../../src/core/state/log/log-entry.ts'
import { StateMachine } from '../../../../../src/core/state/state-machine.ts'
import { MapTable } from '../../../../support/state/fixture.ts'

// Requests with one idempotency key have one effect and one result within ten minutes, however they
// are duplicated, delayed or reordered. The senders claim and then write, like the HTTP API. All
// clocks are skewed, the three partitions restart, and the network can redeliver any message.

const MINUTE = 60_000
const WINDOW = 10 * MINUTE
const REQUEST_TTL = MINUTE
/** The maximum error of any sender's or partition's clock. */
const SKEW = 10_000
const KEY_GROUP = 0

/** The possible requests. The index of each serves as its digest. */
const REQUESTS = [
  { partition: KEY_GROUP, counter: 'x' },
  { partition: 1, counter: 'y' },
  { partition: 1, counter: 'z' },
  { partition: 2, counter: 'y' }
] as const

type Step =
  | { readonly do: 'send'; readonly key: number; readonly variant: number; readonly skew: number }
  | { readonly do: 'deliver'; readonly which: number }
  | { readonly do: 'pass'; readonly ms: number }
  | { readonly do: 'restart'; readonly partition: number }

const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 4,
    arbitrary: fc.record({
      do: fc.constant('send' as const),
      key: fc.nat(1),
      variant: fc.nat(REQUESTS.length - 1),
      skew: fc.integer({ min: -SKEW, max: SKEW })
    })
  },
  {
    weight: 10,
    arbitrary: fc.record({ do: fc.constant('deliver' as const), which: fc.noBias(fc.nat()) })
  },
  {
    weight: 3,
    arbitrary: fc.record({
      do: fc.constant('pass' as const),
      ms: fc.oneof(fc.nat(20_000), fc.nat(4 * MINUTE), fc.nat(14 * MINUTE))
    })
  },
  {
    weight: 1,
    arbitrary: fc.record({ do: fc.constant('restart' as const), partition: fc.nat(2) })
  }
)

interface SentRequest {
  readonly key: number
  readonly variant: number
  /** True time. */
  readonly at: number
  readonly notAfter: number
  claimed: boolean
}

interface Copy {
  readonly session: string
  readonly partition: number
  readonly knownApplied: number
  readonly operation: Operation
  readonly request: SentRequest
}

class Partition {
  table = new MapTable()
  machine = this.#open()
  #time = 0

  #open(): StateMachine {
    return new StateMachine({ group: 1, table: this.table }, this.table.saved())
  }

  restart(): void {
    this.machine.prepareFlush()
    this.table = this.table.copy()
    this.machine = this.#open()
  }

  /** Returns undefined if the command was rejected or blocked. */
  apply({ session, knownApplied, operation }: Copy, time: number): Result | undefined {
    this.#time = Math.max(this.#time, time)
    const command = encodeCommand({ session, seq: 1, ackedUpTo: 0, knownApplied, operation })
    const { index } = this.machine.applied
    const [answer] = this.machine.apply(index + 1, 1, encodeBody(this.#time, [command]))
    return answer?.type === 'result' ? answer.result : undefined
  }
}

class Run {
  readonly partitions = [new Partition(), new Partition(), new Partition()]
  readonly skews = [0, SKEW, -SKEW]
  readonly network: Copy[] = []
  readonly ran: { readonly request: SentRequest; readonly result: Result }[] = []
  readonly counts = new Map<string, number>()
  now = 1_000 * MINUTE
  #sessions = 0

  step(next: Step): void {
    switch (next.do) {
      case 'send': {
        const { key, variant, skew } = next
        const notAfter = this.now + skew + REQUEST_TTL
        const request = { key, variant, at: this.now, notAfter, claimed: false }
        this.#send(request, KEY_GROUP, { type: 'claim', idempotency: idempotencyOf(request) })
        return
      }
      case 'deliver':
        if (this.network.length > 0) this.#deliver(next.which)
        return
      case 'pass':
        this.now += next.ms
        return
      case 'restart':
        this.partitions[next.partition]?.restart()
    }
  }

  #send(request: SentRequest, partition: number, operation: Operation): void {
    const session = String(++this.#sessions).padStart(32, '0')
    const knownApplied = this.partitions[partition]?.machine.applied.index ?? 0
    this.network.push({ session, partition, knownApplied, operation, request })
  }

  /** Usually delivers a recent message, and occasionally an old one. */
  #deliver(n: number): void {
    const { length } = this.network
    const back = n % 4 === 0 ? n % length : n % Math.min(length, 4)
    const copy = this.network[length - 1 - back] as Copy
    const { request, operation } = copy
    const partition = this.partitions[copy.partition] as Partition
    const number = partition.machine.counter + 1
    const result = partition.apply(copy, this.now + (this.skews[copy.partition] as number))
    this.#tally(operation.type, result)
    if (operation.type === 'claim') {
      if (result?.type !== 'done' || request.claimed || this.#hasTimedOut(request)) return
      request.claimed = true
      const { partition: to, counter } = REQUESTS[request.variant] as (typeof REQUESTS)[number]
      const change = { type: 'increment', key: utf8(counter), by: 1 } as const
      this.#send(request, to, {
        type: 'once',
        idempotency: idempotencyOf(request),
        operation: change
      })
    } else if (result?.type === 'counted')
      this.#checkResult(request, result, result.revision === number)
  }

  /** `isRun` is true if the request ran just now, and false if it got a stored result. */
  #checkResult(request: SentRequest, result: Result, isRun: boolean): void {
    const ofKey = this.ran.filter((other) => other.request.key === request.key)
    if (isRun) {
      const withinWindow = ofKey.filter(
        (other) => Math.abs(request.at - other.request.at) <= WINDOW
      )
      expect(withinWindow, 'ran again').toEqual([])
      this.ran.push({ request, result })
    } else if (!this.#hasTimedOut(request)) {
      // The result may come from an older run if retries extended its retention.
      const same = ofKey.filter((other) => other.request.variant === request.variant)
      expect(same.map((one) => one.result)).toContainEqual(result)
      const before = ofKey.filter(
        ({ request: { at } }) => at <= request.at && request.at - at <= WINDOW
      )
      if (before.length > 0) expect(before.map((one) => one.result)).toEqual([result])
    }
    this.#tally(isRun ? 'ran' : 'answered', undefined)
  }

  /** After REQUEST_TTL, no caller waits for the result. */
  #hasTimedOut({ at }: SentRequest): boolean {
    return this.now - at > REQUEST_TTL
  }

  #tally(type: string, result: Result | undefined): void {
    const name = result?.type === 'not-run' ? `${type} ${result.why}` : type
    this.counts.set(name, (this.counts.get(name) ?? 0) + 1)
  }
}

function idempotencyOf({ key, variant, notAfter }: SentRequest) {
  return { key: utf8(`key ${key}`), digest: new Uint8Array(32).fill(variant), notAfter }
}

test('within ten minutes one key has one effect and one answer', async () => {
  const counts = new Map<string, number>()
  await fc.assert(
    fc.property(fc.array(step, { minLength: 20, maxLength: 120, size: 'max' }), (steps) => {
      const run = new Run()
      for (const next of steps) run.step(next)
      for (const [name, count] of run.counts) counts.set(name, (counts.get(name) ?? 0) + count)
    }),
    { numRuns: 250, endOnFailure: true }
  )
  // Make sure that the runs covered every relevant case.
  for (const name of ['ran', 'answered', 'claim', 'claim late', 'claim reused', 'once late']) {
    expect(counts.get(name) ?? 0, name).toBeGreaterThan(50)
  }
})
