import { expect, test } from 'vitest'
import { ScanSlots } from '../../../../src/http/routes/scans.ts'
import type { Cancel } from '../../../../src/platform/clock.ts'
import { Simulator } from '../../../../src/simulation/simulator.ts'

// Goal: of more wide scans than a node can serve in their time, as many end as would one by one.

const WORK_MS = 1_000

/** A node that reads for all active scans in turn: two of them take twice as long. */
class Fixture {
  readonly sim = new Simulator('slots')
  readonly process = this.sim.spawn('node')
  readonly slots = new ScanSlots(this.process.clock, this.process.timers)
  readonly ended: string[] = []
  readonly #active = new Map<string, { leftMs: number; done: () => void }>()

  constructor() {
    const step = (): void => {
      for (const [name, scan] of [...this.#active]) {
        scan.leftMs -= 10 / this.#active.size
        if (scan.leftMs > 0) continue
        this.#active.delete(name)
        this.ended.push(name)
        scan.done()
      }
      this.process.timers.after(10, step)
    }
    step()
  }

  get active(): string[] {
    return [...this.#active.keys()]
  }

  scan(name: string, timeoutMs = 5_000): Cancel {
    const start = (leftMs: number, done: () => void): Cancel => {
      expect(leftMs).toBeLessThanOrEqual(timeoutMs)
      this.#active.set(name, { leftMs: WORK_MS, done })
      return () => {
        if (this.#active.delete(name)) done()
      }
    }
    return this.slots.acquire(timeoutMs, start, () => this.ended.push(`${name} is late`))
  }

  advance(ms: number): void {
    this.sim.runUntil(this.sim.now + ms)
  }
}

test('scans read one by one, in the order they came, and the rest are late', () => {
  const fixture = new Fixture()
  for (const name of 'abcdefgh') fixture.scan(name)
  expect(fixture.active).toEqual(['a'])
  fixture.advance(4_500)
  expect(fixture.ended).toEqual(['a', 'b', 'c', 'd'])
  fixture.advance(5_000)
  expect(fixture.ended.slice(4)).toEqual(['g is late', 'h is late', 'e', 'f'])
  fixture.scan('i')
  expect(fixture.active).toEqual(['i'])
})

test('a scan that is given up leaves its slot, or the queue, to others', () => {
  const fixture = new Fixture()
  const [first, , third] = ['a', 'b', 'c', 'd'].map((name) => fixture.scan(name))
  third?.()
  first?.()
  first?.()
  expect(fixture.active).toEqual(['b'])
  fixture.advance(10_000)
  expect(fixture.ended.sort()).toEqual(['b', 'd'])
  first?.()
  fixture.scan('e')
  fixture.scan('f')
  expect(fixture.active).toEqual(['e'])
})
